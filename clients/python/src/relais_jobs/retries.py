"""Predicts whether the cluster will retry a job, using the same rules as the cluster."""

from __future__ import annotations

import re

from .values import Json

# The cluster keeps so many characters of the type of an error.
TYPE_CHARS_MAX = 64
# The name of a timeout in `non_retryable`.
TIMEOUT = "timeout"


def type_of(error: BaseException) -> str:
    """Returns an error's type as it is shown on the job."""
    kind = type(error)
    path = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.").replace("relais_jobs.errors.", "")
    return re.sub(r"[^A-Za-z0-9_.-]", "_", path)[-TYPE_CHARS_MAX:]


def follows(order: Json, error_type: str | None) -> bool:
    """Returns whether the cluster will retry a job after a retryable error. For a timeout, `error_type` is None."""
    names = [TIMEOUT] if error_type is None else ["worker", f"worker:{error_type}"]
    is_excluded = any(name in order.get("non_retryable", ()) for name in names)
    return not is_excluded and bool(order["retries"] < order["max_retries"])
