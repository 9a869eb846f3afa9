"""Says whether the cluster will retry a job, by the same rules as the cluster."""

from __future__ import annotations

import re

from .values import Json

# The cluster keeps so many characters of the type of an error.
TYPE_CHARS_MAX = 64
# The name of a timeout in `non_retryable`.
TIMEOUT = "timeout"


def type_of(error: BaseException) -> str:
    """Returns the type of an error as its job shows it."""
    kind = type(error)
    path = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.").replace("relais_jobs.errors.", "")
    return re.sub(r"[^A-Za-z0-9_.-]", "_", path)[-TYPE_CHARS_MAX:]


def follows(order: Json, error_type: str | None) -> bool:
    """Returns whether a retry follows an error that the task allows to retry. None stands for a timeout."""
    names = [TIMEOUT] if error_type is None else ["worker", f"worker:{error_type}"]
    is_excluded = any(name in order.get("non_retryable", ()) for name in names)
    return not is_excluded and bool(order["retries"] < order["max_retries"])
