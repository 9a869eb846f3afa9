"""The argument of a task that handles another task's failure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Failure:
    """A job that failed or expired for good. `args` and `kwargs` are in their JSON form."""

    id: str
    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    state: str
    error: str
