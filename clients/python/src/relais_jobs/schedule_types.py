"""The values that a task's `schedule` argument accepts. `schedules` stores them in the cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from .values import Duration


@dataclass(frozen=True)
class Schedule:
    """A task's schedule: either a `cron` expression or an interval in `every`.

    `args` and `kwargs` are passed to the task. `fields` sets any other schedule fields that the API accepts.
    """

    cron: str | None = None
    every: Duration | None = None
    time_zone: str = "UTC"
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict)
    name: str | None = None
    fields: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if (self.cron is None) == (self.every is None):
            raise TypeError("a schedule needs either `cron` or `every`")


Schedules = str | timedelta | Schedule | Sequence[str | timedelta | Schedule]


def declared(given: Schedules) -> list[Schedule]:
    match given:
        case Schedule():
            return [given]
        case str():
            return [Schedule(cron=given)]
        case timedelta():
            return [Schedule(every=given)]
        case Sequence():
            return [schedule for one in given for schedule in declared(one)]
    raise TypeError("`schedule` must be a cron expression, a timedelta, a Schedule or a list of these")
