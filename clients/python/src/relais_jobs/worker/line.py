"""Hands several short tasks to a child at once, so that the child doesn't wait for the worker between tasks.

A pipe holds one ticket for each task in the batch (the "line"). The child reads a ticket before it starts the next
task, and the worker reads the remaining tickets to take tasks back. Only one side can get each ticket, so the worker
doesn't need a stuck child to cooperate.
"""

from __future__ import annotations

import fcntl
import math
import os
import termios
import time
from collections import deque

from ..values import Json
from .attempt import Attempt

LENGTH_MAX = 32
# The worker takes back the tasks that have not begun after so many seconds.
WAIT_MAX = 0.01
# A task whose lease or time limit ends within so many seconds stays with the worker, which checks these at its start.
TIME_LEFT_MIN = 1.0


def may_line_up(attempt: Attempt, now: float) -> bool:
    """At-most-once tasks can't be batched, because the worker isn't told immediately when a batched task starts."""
    time_left = min(attempt.lease_ends_at, attempt.timeout_at) - now
    return time_left > TIME_LEFT_MIN and not attempt.order["at_most_once"]


def _take_tickets(pipe: int, count: int) -> int:
    try:
        return len(os.read(pipe, count))
    except BlockingIOError:
        return 0


class Line:
    """The worker's end of the ticket pipe."""

    def __init__(self) -> None:
        self.attempts: deque[Attempt] = deque()
        self.take_back_at = math.inf
        self.tickets, self._writer = os.pipe()
        os.set_blocking(self.tickets, False)

    def offer(self, attempts: list[Attempt]) -> None:
        self.attempts.extend(attempts)
        self.take_back_at = time.monotonic() + WAIT_MAX
        os.write(self._writer, bytes(len(attempts)))

    def take_back(self) -> list[Attempt]:
        """Takes back the attempts that the child hasn't started, and returns them in reverse order."""
        self.take_back_at = math.inf
        if not self.attempts:
            return []
        return [self.attempts.pop() for _ in range(_take_tickets(self.tickets, LENGTH_MAX))]

    def close(self) -> None:
        os.close(self.tickets)
        os.close(self._writer)


class ChildLine:
    """The child's end of the ticket pipe. Create this object before the app has a chance to redirect output."""

    def __init__(self, tickets: int) -> None:
        os.set_inheritable(tickets, False)
        self.orders: deque[tuple[str, Json]] = deque()
        self._tickets = tickets
        self._output = [os.dup(1), os.dup(2)]

    def claim_next(self) -> bool:
        # The worker could not tell the unread output of this task from that of the next one.
        if not self.orders or any(map(_has_unread_bytes, self._output)):
            return False
        return _take_tickets(self._tickets, 1) == 1


def _has_unread_bytes(pipe: int) -> bool:
    return any(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)))
