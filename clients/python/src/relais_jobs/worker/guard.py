"""Kills the processes of tasks when their worker dies or freezes, so that no attempt outlasts its lease.

It runs as a script of its own. Each line of its input has all processes, as PID:DEADLINE by the monotonic clock.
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


class Guard:
    """The worker's end."""

    def __init__(self) -> None:
        self.deadlines: dict[int, float] = {}
        self.process = self._start()

    @staticmethod
    def _start() -> subprocess.Popen[bytes]:
        command = [sys.executable, "-I", "-S", "-B", __file__]
        return subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)

    def limit(self, pid: int, deadline: float) -> None:
        """Makes sure that a process ends by this time. A later time than before waits for `update`."""
        if pid not in self.deadlines or deadline < self.deadlines[pid]:
            self.update(self.deadlines | {pid: deadline})

    def update(self, deadlines: dict[int, float]) -> None:
        if self.process.poll() is not None:
            self.process, self.deadlines = self._start(), {}
        if deadlines != self.deadlines and self.process.stdin:
            self.deadlines = deadlines
            with contextlib.suppress(BrokenPipeError):
                self.process.stdin.write((" ".join(f"{pid}:{at}" for pid, at in deadlines.items()) + "\n").encode())

    def close(self) -> None:
        self.process.communicate()


def _watch() -> None:
    # A service manager sends SIGTERM to all processes at once, but running tasks may finish.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    deadlines: dict[int, float] = {}
    unread = b""
    while True:
        left = min(deadlines.values(), default=math.inf) - time.monotonic()
        if select.select([0], [], [], min(max(left, 0), 3600))[0]:
            if not (data := os.read(0, 1 << 16)):
                break
            *lines, unread = (unread + data).split(b"\n")
            for line in lines[-1:]:
                deadlines = {int(pid): float(at) for pid, at in (word.split(b":") for word in line.split())}
        else:
            overdue = [pid for pid, at in deadlines.items() if at <= time.monotonic()]
            tree.kill(overdue)
            for pid in overdue:
                del deadlines[pid]
    tree.kill(deadlines)


if __name__ == "__main__":
    _watch()
