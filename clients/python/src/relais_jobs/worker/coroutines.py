"""Runs coroutines concurrently in a child's event loop."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import sys
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .. import execution
from ..app import Relais
from ..current import CurrentJob
from ..execution import RELEASE, End
from ..values import Json, printable
from .channel import Channel
from .functions import exit_fork
from .soft_limit import SoftLimit
from .work import Work, create_task, owner, runs_again

# So many characters of output go into one message.
PIECE_CHARS = 16_000
# If the work of an attempt goes on for so many seconds after its end, the process is replaced.
SETTLE_LIMIT = 1.0
LOOK_EVERY = 0.02
SHOW_LIFE_EVERY = 1.0
# Unlike `RELEASE`, this does not fail a task that runs at most once.
NOT_BEGUN = End("release", {"delay": "0ms"})
TASKS_SPARED = (
    "relais: replacing this process, because the stopped job left behind asyncio tasks that other coroutines may "
    "need. To avoid this, open shared clients in an async app.on_process_start hook, and cancel the job's own "
    "asyncio tasks in `finally`\n"
)

_lease: ContextVar[str] = ContextVar("lease", default="")


class SharedStream(io.TextIOBase):
    """Replaces stdout or stderr in the event loop, and routes each write to the calling coroutine's job."""

    encoding = "utf-8"
    errors = "backslashreplace"

    def __init__(self, channel: Channel, name: str) -> None:
        self.channel = channel
        self.name = name
        self.original = getattr(sys, name)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)

    def write(self, text: str) -> int:
        # Libraries such as click tell a text stream by this error.
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        # No lock keeps the long messages of two processes apart.
        if self.channel.is_in_fork:
            return int(self.original.write(text))

        for start in range(0, len(text), PIECE_CHARS):
            self.channel.send(_lease.get(), self.name, printable(text[start : start + PIECE_CHARS]))
        return len(text)

    def writable(self) -> bool:
        return True

    def flush(self) -> None:
        self.original.flush()

    def fileno(self) -> int:
        return int(self.original.fileno())


class Coroutines:
    def __init__(self, app: Relais, channel: Channel) -> None:
        self.app = app
        self.channel = channel
        self.closed = asyncio.Event()
        self.running: dict[str, asyncio.Task[None]] = {}
        self.limits: dict[str, SoftLimit] = {}
        self.cancelled: set[str] = set()
        # The attempts whose coroutine has not ended. The others in `running` only wait for the work that they have left.
        self.in_call: set[str] = set()
        self.has_stopped_any = False
        # Whether something was stopped that later attempts may need.
        self.is_spoiled = False

    async def run(self, on_ready: Callable[[], None] = lambda: None) -> None:
        """Runs the start and stop hooks in one asyncio task, which is required by clients that use a task group."""
        loop = asyncio.get_running_loop()
        loop.set_task_factory(create_task)
        await self.app.start_loop()
        on_ready()

        threading.Thread(target=self._read, args=(loop,), daemon=True).start()
        await self.closed.wait()
        await self.app.stop_loop()

    def _read(self, loop: asyncio.AbstractEventLoop) -> None:
        while message := self.channel.receive():
            loop.call_soon_threadsafe(self._take, loop, *message)
        loop.call_soon_threadsafe(self.closed.set)

    def _take(self, loop: asyncio.AbstractEventLoop, lease: str, order: Json | None) -> None:
        if order is None:
            # A task that is cancelled before its first step would report no end.
            loop.call_soon(self._cancel, lease)
        else:
            execution.adopt_nodes(self.app, order)
            self.running[lease] = loop.create_task(self._run_task(lease, order))

    def _cancel(self, lease: str) -> None:
        if lease in self.limits:
            self.limits[lease].lift()
        if lease in self.running:
            self.has_stopped_any = True
            if not self.cancelled:
                self._show_life()
            self.cancelled.add(lease)
            self.running[lease].cancel()

    def _show_life(self) -> None:
        """While a stop is pending, the worker spares this process only if its loop can still finish other tasks."""

        def repeat() -> None:
            if self.cancelled:
                self._show_life()

        self.channel.send("", "alive", None)
        asyncio.get_running_loop().call_later(SHOW_LIFE_EVERY, repeat)

    def _has_stopped_any(self) -> bool:
        return self.has_stopped_any or any(limit.is_due or limit.has_raised for limit in self.limits.values())

    async def _run_task(self, lease: str, order: Json) -> None:
        report = functools.partial(self.channel.send, lease)
        job = CurrentJob(order, report, lambda: lease in self.cancelled)
        job.follows_other_stop = self._has_stopped_any
        work = Work(job)
        _lease.set(lease)
        owner.set(work)

        # The worker has sent this task before it has heard that the process takes no more.
        end, has_timed_out = (NOT_BEGUN, False) if self.is_spoiled else await self._call(lease, order, job)
        if self.channel.is_in_fork:
            exit_fork(end)

        # A coroutine that has swallowed its CancelledError has not done all of its work.
        if lease in self.cancelled:
            end = RELEASE
        elif end == RELEASE:
            # The stop of another coroutine has cancelled something shared, which may stay cancelled.
            self.is_spoiled = True
            report("ending", end)

        if end.action != "complete":
            if work.programs:
                report("used_programs", None)
            if work.tasks:
                # The tasks that asyncio has cancelled together with the coroutine need a moment to end.
                await _pause(LOOK_EVERY)
            if has_timed_out or runs_again(job, end):
                await self._settle(lease, work, end, has_timed_out)

        # Once the process exits, the worker waits for its death.
        if not self.closed.is_set():
            report("end", end)
        del self.running[lease]
        self.cancelled.discard(lease)

    async def _call(self, lease: str, order: Json, job: CurrentJob) -> tuple[End, bool]:
        """Returns the outcome, and whether `SoftTimeout` was raised in the task."""
        call = execution.call_coroutine(self.app, order, job)
        self.in_call.add(lease)
        try:
            if not (seconds := execution.soft_timeout(self.app, order)):
                return await call, False

            self.limits[lease] = SoftLimit(self.running[lease], job, seconds)
            end = await self.limits[lease].run(call)
            has_timed_out = self.limits.pop(lease).has_raised
            self.has_stopped_any |= has_timed_out
            return end, has_timed_out
        finally:
            self.in_call.discard(lease)

    async def _settle(self, lease: str, work: Work, end: End, has_timed_out: bool) -> None:
        """Waits for an attempt's leftover work to finish, so that it can't overlap with the next attempt."""
        retire_at = time.monotonic() + SETTLE_LIMIT
        is_interrupted = False
        is_retired = False
        while not self.closed.is_set():
            is_stopped = has_timed_out or lease in self.cancelled
            if is_stopped and not is_interrupted:
                if work.may_serve_others():
                    retire_at = 0
                is_interrupted = self._interrupt(work)

            if not is_retired and time.monotonic() >= retire_at:
                is_retired = True
                if is_stopped and not is_interrupted:
                    self.channel.send(lease, "stderr", TASKS_SPARED)
                self.channel.send(lease, "ending", end)
            if not work.goes_on(with_daemons=is_stopped):
                return

            await _pause(LOOK_EVERY if is_stopped or not is_retired else SETTLE_LIMIT)

    def _interrupt(self, work: Work) -> bool:
        """Stops an attempt, but spares anything that other coroutines might need. Returns whether nothing was spared.

        There is no way to tell an attempt's own asyncio tasks from those that serve a shared client. These tasks, and
        any subprocesses they may talk to, therefore keep running while other coroutines are active.
        """
        if work.tasks and self.in_call:
            work.interrupt_calls(spared=work.tasks)
            return False

        self.is_spoiled |= work.may_serve_others()
        work.interrupt()
        return True


async def _pause(seconds: float) -> None:
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.sleep(seconds)
