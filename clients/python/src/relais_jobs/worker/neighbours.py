"""Keeps a coroutine from harming the others in its process, when it doesn't stop or when it crashes the process."""

from __future__ import annotations

import math

from .attempt import Attempt
from .process import Process

# A loop that hasn't answered for this many seconds is blocked, so the other coroutines can't finish either.
BLOCKED_LIMIT = 10.0
# The cluster must know this many seconds before a timeout that the attempt may outlast it.
NOTICE = 1.0
# Each crash leaves the culprit with a sixth of its neighbours. Of 100 coroutines, it is alone on its third retry, which
# is the last that `max_lost` allows by default.
QUARANTINES = 6


def prepare_for_timeout(process: Process, attempt: Attempt, now: float) -> None:
    if len(process.attempts) > 1 and now >= attempt.timeout_at - NOTICE:
        attempt.wants_to_outlast = True


def may_wait_for_others(process: Process, overdue: list[Attempt], now: float) -> bool:
    """Returns whether the process can live on for its other coroutines. The overdue ones keep their leases."""
    if now >= process.deadline or any(attempt.has_lost_lease for attempt in overdue):
        return False

    silent_since = max(process.answered_at, min(attempt.kill_at for attempt in overdue))
    others = [attempt for attempt in process.attempts.values() if attempt not in overdue and not attempt.held_end]
    return bool(others) and now - silent_since < BLOCKED_LIMIT


def quarantine_for(processes: list[Process], crashes: int) -> Process | None:
    """Returns the process for an attempt whose job was lost in this many crashes, or None if it needs a new one."""
    own = [process for process in processes if process.crashes == crashes and process.exit_by == math.inf]
    return min(own, key=lambda process: len(process.attempts)) if len(own) >= QUARANTINES else None
