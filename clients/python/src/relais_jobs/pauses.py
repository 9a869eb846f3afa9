"""Measures a chained call's `delay` from the moment the previous part of the chain finishes.

The cluster measures delays from submission, so the job also carries its delay in its metadata. A worker that receives
the job too early puts it back until the delay has elapsed. All times come from the cluster's clock.
"""

from __future__ import annotations

import contextlib
from datetime import datetime

from .errors import RelaisError, RequestRefused
from .jobs import Group, Job
from .transport import Transport
from .values import Json, seconds

METADATA_KEY = "chain_delay"


def add_to(spec: Json) -> None:
    if spec.get("delay") and (pause := seconds(spec["delay"])) > 0:
        spec["metadata"] = {**spec.get("metadata", {}), METADATA_KEY: pause}


def of_lease(job: Json) -> Json | None:
    """Returns the `pause` argument for `time_left`, or None if the leased job can start immediately."""
    pause = (job.get("metadata") or {}).get(METADATA_KEY)
    if not isinstance(pause, (int, float)) or not job.get("depends_on"):
        return None

    # The part before had ended when the first attempt began. A job that no longer shows that attempt is past its pause.
    attempts = job.get("attempts") or []
    if attempts and attempts[0]["number"] > 1:
        return None
    waited = _time(attempts[-1]["started_at"]) - _time(attempts[0]["started_at"]) if attempts else 0
    if waited >= pause:
        return None
    return {"seconds": pause, "left_at_most": pause - waited, "after": [parent["id"] for parent in job["depends_on"]]}


def time_left(transport: Transport, id: str, pause: Json) -> float:
    """Returns the number of seconds until the job may start."""
    # The token may not be allowed to read, or an earlier job is deleted. The pause is then too long rather than too short.
    with contextlib.suppress(RelaisError):
        ended_at = max(_end_of(transport, parent) for parent in pause["after"])
        leased_at = _time(Job(transport, id).info()["attempts"][-1]["started_at"])
        return float(min(ended_at + pause["seconds"] - leased_at, pause["left_at_most"]))
    return float(pause["left_at_most"])


def _end_of(transport: Transport, id: str) -> float:
    try:
        info = Job(transport, id).info()
    except RequestRefused as refused:
        if refused.status != 404:
            raise
        info = Group(transport, id).info()

    if not info.get("finished_at"):
        raise RelaisError(f"{id} hasn't finished")
    return _time(info["finished_at"])


def _time(text: str) -> float:
    # Python 3.10 does not read the Z.
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()
