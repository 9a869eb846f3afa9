"""Runs coroutines side by side in the loop of a child."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import sys
import threading
import time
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

_lease: ContextVar[str] = ContextVar("lease", default="")


class SharedStream(io.TextIOBase):
    """Stands for stdout or stderr in the loop, and sends each text to the job of the coroutine that writes it."""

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

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_task_factory(create_task)
        threading.Thread(target=self._read, args=(loop,), daemon=True).start()
        await self.closed.wait()

    def _read(self, loop: asyncio.AbstractEventLoop) -> None:
        while message := self.channel.receive():
            loop.call_soon_threadsafe(self._take, loop, *message)
        loop.call_soon_threadsafe(self.closed.set)

    def _take(self, loop: asyncio.AbstractEventLoop, lease: str, order: Json | None) -> None:
        if order is None:
            # A task that is cancelled before its first step would report no end.
            loop.call_soon(self._cancel, lease)
        else:
            self.running[lease] = loop.create_task(self._run_task(lease, order))

    def _cancel(self, lease: str) -> None:
        if lease in self.limits:
            self.limits[lease].lift()
        if lease in self.running:
            self.cancelled.add(lease)
            self.running[lease].cancel()

    async def _run_task(self, lease: str, order: Json) -> None:
        report = functools.partial(self.channel.send, lease)
        job = CurrentJob(order, report, lambda: lease in self.cancelled)
        work = Work(job)
        _lease.set(lease)
        owner.set(work)

        call = execution.call_coroutine(self.app, order, job)
        has_timed_out = False
        if seconds := execution.soft_timeout(self.app, order):
            self.limits[lease] = SoftLimit(self.running[lease], job, seconds)
            end = await self.limits[lease].run(call)
            has_timed_out = self.limits.pop(lease).has_raised
        else:
            end = await call
        if self.channel.is_in_fork:
            exit_fork(end)

        # A coroutine that has swallowed its CancelledError has not done all of its work.
        if lease in self.cancelled:
            end = RELEASE
        if end.action != "complete":
            if work.programs:
                report("used_programs", None)
            if has_timed_out or runs_again(job, end):
                await self._settle(lease, work, end, has_timed_out)

        # Once the process exits, the worker waits for its death.
        if not self.closed.is_set():
            report("end", end)
        del self.running[lease]
        self.cancelled.discard(lease)

    async def _settle(self, lease: str, work: Work, end: End, has_timed_out: bool) -> None:
        """Waits until the work of an attempt is over, so that it can't overlap with the next attempt."""
        retire_at = time.monotonic() + SETTLE_LIMIT
        is_interrupted = False
        is_retired = False
        while not self.closed.is_set():
            if not is_interrupted and (has_timed_out or lease in self.cancelled):
                is_interrupted = True
                # One of the tasks may have served the whole process, such as the reader of a shared connection.
                if work.tasks:
                    retire_at = 0
                work.interrupt()
            if not work.goes_on(with_daemons=is_interrupted):
                return

            if not is_retired and time.monotonic() >= retire_at:
                is_retired = True
                self.channel.send(lease, "ending", end)
            is_urgent = lease in self.cancelled or not is_retired
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(LOOK_EVERY if is_urgent else SETTLE_LIMIT)
