"""A process that runs tasks: plain functions one at a time, or all coroutines in one loop.

It exchanges lines of JSON with its worker. It gets [lease, order] to start a task, and [lease, null] to cancel it. It sends
[lease, kind, value], where the kind is ready, stdout, stderr, progress, checkpoint or end.
"""

from __future__ import annotations

import asyncio
import faulthandler
import functools
import io
import json
import logging
import select
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .. import current, execution
from ..app import Relais
from ..current import CurrentJob
from ..values import Json, encode, printable
from .config import load_app

# So many characters of output go into one message.
PIECE_CHARS = 16_000

_lease: ContextVar[str] = ContextVar("lease", default="")


class Channel:
    def __init__(self, descriptor: int) -> None:
        self.socket = socket.socket(fileno=descriptor)
        self.socket.set_inheritable(False)
        self.lock, self.unread = threading.RLock(), b""

    def send(self, lease: str, kind: str, value: object) -> None:
        with self.lock:
            self.socket.sendall(encode([lease, kind, value]) + b"\n")

    def has_message(self) -> bool:
        return bool(self.unread or select.select([self.socket], [], [], 0)[0])

    def receive(self) -> Any:
        """Returns None when the worker has gone."""
        while b"\n" not in self.unread:
            if not (data := self.socket.recv(1 << 18)):
                return None
            self.unread += data
        line, _, self.unread = self.unread.partition(b"\n")
        return json.loads(line.decode())


class SharedStream(io.TextIOBase):
    """Stands for stdout or stderr in the loop, and sends each text to the job of the coroutine that writes it."""

    encoding = "utf-8"

    def __init__(self, channel: Channel, name: str) -> None:
        self.channel, self.name, self.original = channel, name, getattr(sys, name)
        self.buffer = self.original.buffer

    def write(self, text: str) -> int:
        for start in range(0, len(text), PIECE_CHARS):
            self.channel.send(_lease.get(), self.name, printable(text[start : start + PIECE_CHARS]))
        return len(text)

    def fileno(self) -> int:
        return int(self.original.fileno())


def function_of(app: Relais, order: Json) -> Callable[..., Any]:
    def missing(*args: object, **kwargs: object) -> None:
        raise LookupError(f"the code has changed, and no longer has the task {order['task']}; restart the worker")

    return app.tasks[order["task"]].function if order["task"] in app.tasks else missing


def run_functions(app: Relais, channel: Channel) -> None:
    asking = threading.Lock()

    def is_cancelled(job_id: str) -> bool:
        # While a task runs, the worker sends nothing else than its cancel.
        with asking:
            return [job.id for job in current.of_process] == [job_id] and channel.has_message()

    while message := channel.receive():
        lease, order = message
        if order is not None:
            job = CurrentJob(
                order, functools.partial(channel.send, lease), functools.partial(is_cancelled, order["id"])
            )
            current.of_process[:] = [job]
            end = execution.call(function_of(app, order), order, job)
            with asking:
                current.of_process.clear()
            sys.stdout.flush()
            sys.stderr.flush()
            channel.send(lease, "end", end)


async def run_coroutines(app: Relais, channel: Channel) -> None:
    loop, closed = asyncio.get_running_loop(), asyncio.Event()
    running: dict[str, asyncio.Task[None]] = {}
    cancelled: set[str] = set()

    async def run(lease: str, order: Json) -> None:
        _lease.set(lease)
        job = CurrentJob(order, functools.partial(channel.send, lease), lambda: lease in cancelled)
        end = await execution.call_coroutine(function_of(app, order), order, job)
        # A coroutine that has swallowed its CancelledError has not done all of its work.
        channel.send(lease, "end", execution.RELEASE if lease in cancelled else end)
        del running[lease]
        cancelled.discard(lease)

    def cancel(lease: str) -> None:
        if lease in running:
            cancelled.add(lease)
            running[lease].cancel()

    def take(lease: str, order: Json | None) -> None:
        if order is None:
            # A task that is cancelled before its first step would report no end.
            loop.call_soon(cancel, lease)
        else:
            running[lease] = loop.create_task(run(lease, order))

    def read() -> None:
        while message := channel.receive():
            loop.call_soon_threadsafe(take, *message)
        loop.call_soon_threadsafe(closed.set)

    threading.Thread(target=read, daemon=True).start()
    await closed.wait()


def main(place: str, descriptor: str, kind: str) -> None:
    channel = Channel(int(descriptor))
    # The worker decides when a task stops. Unlike an ignored signal, a handler is not passed on to other programs.
    signal.signal(signal.SIGTERM, lambda *_: None)
    faulthandler.enable()
    faulthandler.register(signal.SIGUSR2, all_threads=False)
    for name in ("stdout", "stderr"):
        getattr(sys, name).reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
        if kind == "coroutines":
            setattr(sys, name, SharedStream(channel, name))
    app = load_app(place)
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")
    sys.stdout.flush()
    channel.send("", "ready", None)
    if kind == "coroutines":
        asyncio.run(run_coroutines(app, channel))
    else:
        run_functions(app, channel)


if __name__ == "__main__":
    main(*sys.argv[1:])
