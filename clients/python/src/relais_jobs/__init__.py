"""Runs Python functions as background tasks on a Relais cluster."""

from . import fixture_databases
from .app import Call, Relais, Task
from .chains import Chain, chain, chord
from .current import CurrentJob, current_job
from .errors import (
    Cancelled,
    Fail,
    InvalidResult,
    JobFailed,
    Postpone,
    RelaisError,
    RequestRefused,
    Retry,
    SoftTimeout,
    Unreachable,
)
from .failures import Failure
from .jobs import Group, Job, Run
from .middleware import Middleware
from .options import Options
from .schedule_types import Schedule

__all__ = [
    "Call",
    "Cancelled",
    "Chain",
    "CurrentJob",
    "Fail",
    "Failure",
    "Group",
    "InvalidResult",
    "Job",
    "JobFailed",
    "Middleware",
    "Options",
    "Postpone",
    "Relais",
    "RelaisError",
    "RequestRefused",
    "Retry",
    "Run",
    "Schedule",
    "SoftTimeout",
    "Task",
    "Unreachable",
    "chain",
    "chord",
    "current_job",
]

fixture_databases.install()
