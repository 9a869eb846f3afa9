"""Lets any number of threads and coroutines wait for jobs over a limited number of connections.

A node answers a long poll as soon as its job finishes, but each long poll ties up a connection, so only some waits use
one. The rest poll their jobs periodically over a few shared connections.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import heapq
import math
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any, Generic, NamedTuple, TypeVar

from .errors import Unreachable
from .threads import fulfil, start_thread

T = TypeVar("T")

# The connections for held requests, and those for looks.
HELD_MAX = 64
LOOKING_MAX = 8
# All times are in seconds. A longer wait takes several requests, so that a node that hangs is noticed.
HOLD_MAX = 10.0
# The pause between two looks is a share of the time waited so far, so the end of a short job is noticed soon.
PAUSE_SHARE = 0.25
PAUSE_MIN = 0.02
PAUSE_MAX = 1.0
# The pause grows beyond its maximum if the looks would otherwise be more than so many in a second.
LOOK_RATE = 500
# How long after its deadline a wait may still stand in line for its last look.
LATE_MAX = 0.5


@dataclass(frozen=True)
class Ended(Generic[T]):
    result: T


class Wait(Generic[T]):
    """Tracks a caller waiting for one job.

    `look` receives a maximum long-poll duration and a deadline. It raises TimeoutError once the deadline has passed.
    """

    def __init__(self, id: str, look: Callable[[float, float], Ended[T] | None], timeout: float | None) -> None:
        self._id = id
        self._look = look
        self._started_at = time.monotonic()
        self._deadline = math.inf if timeout is None else self._started_at + timeout

    @property
    def age(self) -> float:
        return time.monotonic() - self._started_at

    @property
    def time_left(self) -> float:
        return max(0, self._deadline - time.monotonic())

    @property
    def patience(self) -> float | None:
        """How long this caller may wait for a free connection."""
        return None if self._deadline == math.inf else self.time_left + LATE_MAX

    def hold(self) -> Ended[T] | None:
        return self._look(min(HOLD_MAX, self.time_left), self._deadline)

    def look(self) -> Ended[T] | None:
        return self._look(0, self._deadline)

    def give_up(self, look: Future[Any]) -> None:
        """Cancels the poll and raises TimeoutError. Does nothing if the poll has already started."""
        if look.cancel():
            raise TimeoutError(
                f"timed out before {self._id} could be checked; this client is busy polling many other jobs"
            )


class Waits:
    """Tracks everything that one client is waiting for in this process."""

    def __init__(self) -> None:
        self._held = threading.Semaphore(HELD_MAX)
        self._looks = _Looks()
        self._all: set[Wait[Any]] = set()

    def result(self, wait: Wait[T]) -> T:
        with self._counted(wait):
            while (ended := self._ask(wait)) is None:
                pass
            return ended.result

    async def aresult(self, wait: Wait[T]) -> T:
        with self._counted(wait):
            while (ended := await self._aask(wait)) is None:
                pass
            return ended.result

    def _ask(self, wait: Wait[T]) -> Ended[T] | None:
        if self._held.acquire(blocking=False):
            try:
                return wait.hold()
            finally:
                self._held.release()

        look = self._looks.add(wait)
        if not concurrent.futures.wait([look], wait.patience).done:
            wait.give_up(look)
        if (ended := look.result()) is None:
            time.sleep(self._pause(wait))
        return ended

    async def _aask(self, wait: Wait[T]) -> Ended[T] | None:
        if self._held.acquire(blocking=False):
            held: Future[Ended[T] | None] = Future()
            # The request of a cancelled coroutine keeps its connection until the answer.
            held.add_done_callback(lambda _: self._held.release())
            start_thread(held, wait.hold)
            return await asyncio.wrap_future(held)

        look = self._looks.add(wait)
        answer = asyncio.wrap_future(look)
        try:
            done, _ = await asyncio.wait([answer], timeout=wait.patience)
            if not done:
                wait.give_up(look)
            ended = await answer
        finally:
            answer.cancel()

        if ended is None:
            await asyncio.sleep(self._pause(wait))
        return ended

    @contextlib.contextmanager
    def _counted(self, wait: Wait[Any]) -> Iterator[None]:
        self._all.add(wait)
        try:
            yield
        finally:
            self._all.discard(wait)

    def _pause(self, wait: Wait[Any]) -> float:
        longest = max(PAUSE_MAX, len(self._all) / LOOK_RATE)
        return min(max(PAUSE_MIN, wait.age * PAUSE_SHARE), longest, wait.time_left)


@dataclass(order=True)
class _Look:
    # The lowest goes first.
    rank: float
    added_at: float = field(compare=False)
    call: Callable[[], Any] = field(compare=False)
    future: Future[Any] = field(compare=False)


class _Outage(NamedTuple):
    """Records a failure to reach any node. `since` is the time when the failed request started."""

    since: float
    message: str


class _Looks:
    """Runs polls in a few threads that exit when idle. Unlike an executor's threads, they don't delay process exit."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._line: list[_Look] = []
        self._threads = 0
        self._outage = _Outage(-math.inf, "")

    def add(self, wait: Wait[T]) -> Future[Ended[T] | None]:
        now = time.monotonic()
        call = functools.partial(contextvars.copy_context().run, wait.look)
        # A young wait passes old ones, but not for ever.
        look = _Look(now + wait.age * PAUSE_SHARE, now, call, Future())

        with self._lock:
            heapq.heappush(self._line, look)
            if self._threads < LOOKING_MAX:
                threading.Thread(target=self._work, daemon=True).start()
                self._threads += 1
        return look.future

    def _work(self) -> None:
        while look := self._next():
            fulfil(look.future, functools.partial(self._run, look))

    def _next(self) -> _Look | None:
        with self._lock:
            if self._line:
                return heapq.heappop(self._line)
            self._threads -= 1
            return None

    def _run(self, look: _Look) -> Any:
        # This look has stood in line during all tries of another. If each tried as long, the last would wait for hours.
        if look.added_at <= self._outage.since:
            raise Unreachable(self._outage.message)

        started_at = time.monotonic()
        try:
            return look.call()
        except Unreachable as error:
            self._outage = max(self._outage, _Outage(started_at, str(error)))
            raise
