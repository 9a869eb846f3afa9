"""Lets a call wait for another worker if it doesn't fit this worker's code, as happens in the middle of a deploy."""

from __future__ import annotations

import hashlib

from .app import Relais
from .execution import End
from .values import Json

# Workers with the same value of this label accept the same calls.
LABEL = "signatures"


def fingerprint(app: Relais) -> str:
    parameters = sorted((name, task.parameters) for name, task in app.tasks.items())
    return hashlib.sha256(repr(parameters).encode()).hexdigest()[:12]


def decline_if_unfit(app: Relais, order: Json, own_fingerprint: str) -> End | None:
    """Returns the end of a job whose arguments the task doesn't accept. A malformed payload fails later instead."""
    task, args, kwargs = app.tasks.get(order["task"]), order["args"], order["kwargs"]
    if task is None or order["unknown"] or not isinstance(args, list) or not isinstance(kwargs, dict):
        return None

    if why := task.why_unfit(len(args) + (order["input"] is not None), *kwargs):
        note = f"relais: waiting for another worker, because this worker's {task.name} can't take the call: {why}\n"
        return End("release", {"avoid": {LABEL: own_fingerprint}}, note)
    return None
