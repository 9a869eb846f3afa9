"""Represents one of the worker's child processes. No method waits for the child, so a task can't delay heartbeats."""

from __future__ import annotations

import codecs
import contextlib
import dataclasses
import functools
import json
import math
import os
import select
import selectors
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from typing import IO, Any

from ..values import encode
from ..worker_config import Config
from . import tree
from .attempt import Attempt, earliest_deadline
from .guard import MANAGED_BY_WORKER
from .line import Line
from .preload import Fork, Template

READ_BYTES = 1 << 16
# The time that a child has for its hooks and exit handlers, in seconds.
EXIT_LIMIT = 5.0


def _start_python(config: Config, kind: str, channel: int, tickets: int) -> subprocess.Popen[bytes]:
    arguments = [config.app, str(channel), kind, str(tickets)]
    if config.is_celery:
        arguments.append(json.dumps(dataclasses.asdict(config)))

    return subprocess.Popen(
        [sys.executable, "-m", "relais_jobs.worker.child", *arguments],
        cwd=config.folder,
        env={**os.environ, **MANAGED_BY_WORKER},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        pass_fds=[channel, tickets],
        start_new_session=True,
    )


class Process:
    def __init__(
        self,
        config: Config,
        kind: str,
        selector: selectors.BaseSelector,
        on_message: Callable[[Process, str, str, Any], None],
        template: Template | None = None,
    ) -> None:
        """`on_message` also receives messages of kind `closed`."""
        self.kind = kind
        self.selector = selector
        self.on_message = on_message
        self.attempts: dict[str, Attempt] = {}
        self.tasks_started = 0
        self.nodes: list[str] = []
        self.max_tasks = config.max_tasks
        # The process that runs the tasks, once it is ready. `pid` is that of its keeper.
        self.runner: int | None = None
        self.takes_tasks = False
        # Above 0, it is a quarantine: it runs only jobs that were lost in this many crashes, and exits after them.
        self.crashes = 0
        # When its event loop last showed that it isn't blocked.
        self.answered_at = 0.0
        self.is_closed = False
        self.wake_at = math.inf
        self.exit_by = math.inf
        self.unread = b""
        self.unsent = bytearray()

        self.channel, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as on_failure:
            self.line = Line()
            on_failure.callback(self.line.close)
            start = template.start if template else functools.partial(_start_python, config)
            self.child: Fork | subprocess.Popen[bytes] = start(kind, theirs.fileno(), self.line.tickets)
            on_failure.pop_all()

        self.pid = self.child.pid
        self.channel.setblocking(False)
        selector.register(self.channel, selectors.EVENT_READ, self._on_channel)
        self.pipes: dict[str, tuple[IO[bytes], codecs.IncrementalDecoder]] = {}
        self.output = select.poll()
        for stream in ("stdout", "stderr"):
            pipe = getattr(self.child, stream)
            os.set_blocking(pipe.fileno(), False)
            self.pipes[stream] = pipe, codecs.getincrementaldecoder("utf-8")("replace")
            self.output.register(pipe, select.POLLIN)
            selector.register(pipe, selectors.EVENT_READ, lambda _, stream=stream: self._on_pipe(stream))

    @property
    def is_retired(self) -> bool:
        return self.runner is not None and not self.takes_tasks

    @property
    def deadline(self) -> float:
        return earliest_deadline([*self.attempts.values(), *self.line.attempts])

    def begin(self, attempt: Attempt, now: float) -> None:
        attempt.started_at = now
        attempt.has_begun = True
        self.attempts[attempt.id] = attempt
        self.wake_at = math.inf

        self.tasks_started += 1
        if self.tasks_started == self.max_tasks:
            self.takes_tasks = False

    def send(self, lease: str, order: object) -> None:
        is_waiting = bool(self.unsent)
        self.unsent += encode([lease, order]) + b"\n"
        self._write(is_waiting)

    def _write(self, was_waiting: bool) -> None:
        try:
            del self.unsent[: self.channel.send(self.unsent)]
        except BlockingIOError:
            pass
        except OSError:
            # The child has died. The next read notices that.
            self.unsent.clear()
        if bool(self.unsent) != was_waiting:
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if self.unsent else 0)
            self.selector.modify(self.channel, events, self._on_channel)

    def _on_channel(self, events: int) -> None:
        if events & selectors.EVENT_WRITE and not self.is_closed:
            self._write(True)
        if events & selectors.EVENT_READ and not self.is_closed:
            self.read_messages()

    def read_messages(self) -> bool:
        """Returns whether there was anything to read."""
        try:
            data = self.channel.recv(4 * READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        *lines, self.unread = (self.unread + data).split(b"\n")
        for line in lines:
            lease, kind, value = json.loads(line.decode())
            if kind in ("end", "ending", "ready"):
                self.read_output()
            self.on_message(self, lease, kind, value)
        if not data:
            self.on_message(self, "", "closed", None)
        return bool(data)

    def _on_pipe(self, stream: str) -> None:
        # The messages say whose output this is. The child does not go on in its line until the pipe is read.
        while self.line.attempts and not self.is_closed and self.read_messages():
            pass
        self._read_pipe(stream)

    def read_output(self) -> None:
        for stream in list(self.pipes) if self.output.poll(0) else ():
            self._read_pipe(stream)

    def _read_pipe(self, stream: str) -> None:
        if stream not in self.pipes:
            return
        pipe, decoder = self.pipes[stream]
        with contextlib.suppress(BlockingIOError):
            # One read empties the pipe.
            data = os.read(pipe.fileno(), READ_BYTES)
            owner = next(iter(self.attempts), "") if self.kind == "functions" else ""
            self.on_message(self, owner, stream, decoder.decode(data, final=not data))
            if not data:
                self._close_pipe(stream)

    def _close_pipe(self, stream: str) -> None:
        pipe, _ = self.pipes.pop(stream)
        self.selector.unregister(pipe)
        self.output.unregister(pipe)
        pipe.close()

    def signal(self, number: int) -> None:
        if self.runner:
            tree.send(self.runner, number)

    def memory_bytes(self) -> int:
        program = tree.find(self.runner or self.pid)
        return program.memory_bytes if program else 0

    def kill(self) -> int:
        """Kills the process and all of its descendants, and returns its exit code."""
        self.is_closed = True
        tree.kill([self.pid])
        code = self.child.wait()
        self.read_output()
        for stream in list(self.pipes):
            self._close_pipe(stream)
        self.selector.unregister(self.channel)
        self.channel.close()
        self.line.close()
        return code

    def close(self) -> None:
        """Asks the process to exit normally, so that its exit handlers run."""
        self.exit_by = min(self.exit_by, time.monotonic() + EXIT_LIMIT)
        with contextlib.suppress(OSError):
            self.channel.shutdown(socket.SHUT_WR)
