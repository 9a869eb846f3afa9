"""Kills a task process when its lease or timeout ends, or when its worker dies.

The guard is a separate process, so it also works while the worker is frozen. Each line of its input lists all task processes
as PID:KILL_AT, with times from the monotonic clock.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import signal
import subprocess
import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__:
    from . import tree
else:
    sys.path.append(os.path.dirname(__file__))
    import tree

# The environment of task processes. When the worker runs on a node, the node leaves it to the worker to stop them.
MANAGED_BY_WORKER = {"RELAIS_SIGTERM": "spare"}
STDIN = 0


class Guard:
    """The worker's handle on the guard process."""

    def __init__(self) -> None:
        self.deadlines: dict[int, float] = {}
        self.process = self._start()
        self._send()

    @staticmethod
    def _start() -> subprocess.Popen[bytes]:
        command = [sys.executable, "-I", "-S", "-B", __file__]
        return subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)

    def limit(self, pid: int, kill_at: float) -> None:
        """Moves a process's deadline earlier, never later. Use `update` to postpone it."""
        if pid not in self.deadlines or kill_at < self.deadlines[pid]:
            self.update(self.deadlines | {pid: kill_at})

    def update(self, deadlines: dict[int, float]) -> None:
        has_died = self.process.poll() is not None
        if has_died:
            self.process = self._start()
        if has_died or deadlines != self.deadlines:
            self.deadlines = deadlines
            self._send()

    def _send(self) -> None:
        line = " ".join(f"{pid}:{kill_at}" for pid, kill_at in self.deadlines.items())
        if self.process.stdin:
            with contextlib.suppress(BrokenPipeError):
                self.process.stdin.write(f"{line}\n".encode())

    def close(self) -> None:
        self.process.communicate()


def _parse(line: bytes) -> dict[int, float]:
    entries = (word.split(b":") for word in line.split())
    return {int(pid): float(kill_at) for pid, kill_at in entries}


def _watch() -> None:
    # A service manager sends SIGTERM to all processes at once, but running tasks may finish.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)

    deadlines: dict[int, float] = {}
    unread = b""
    while True:
        wait = min(deadlines.values(), default=math.inf) - time.monotonic()
        readable, _, _ = select.select([STDIN], [], [], min(max(wait, 0), 3600))
        if not readable:
            # Only now, because unread lines may renew leases.
            overdue = [pid for pid, kill_at in deadlines.items() if kill_at <= time.monotonic()]
            tree.kill(overdue)
            deadlines = {pid: kill_at for pid, kill_at in deadlines.items() if pid not in overdue}
            continue

        if not (data := os.read(STDIN, 1 << 16)):
            break
        *lines, unread = (unread + data).split(b"\n")
        if lines:
            deadlines = _parse(lines[-1])
    tree.kill(deadlines)


if __name__ == "__main__":
    _watch()
