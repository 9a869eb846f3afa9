"""Pauses a task process before its lease expires, and kills the process if its worker dies.

The guard is a separate process, so it also works while the worker is frozen. Each line of its input lists all task processes
as PID:PAUSE_AT:KILL_AT, with times from the monotonic clock. A paused process resumes when a later line moves its PAUSE_AT.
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
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING or __package__:
    from . import tree
else:
    sys.path.append(os.path.dirname(__file__))
    import tree

# The environment of task processes. When the worker runs on a node, the node leaves it to the worker to stop them, and to
# the guard to resume them: their leases may have expired while the node had paused the whole worker.
MANAGED_BY_WORKER = {"RELAIS_SIGTERM": "spare", "RELAIS_SIGCONT": "spare"}
STDIN = 0


class Deadlines(NamedTuple):
    pause_at: float = math.inf
    kill_at: float = math.inf

    def earliest(self, other: Deadlines) -> Deadlines:
        return Deadlines(min(self.pause_at, other.pause_at), min(self.kill_at, other.kill_at))


class Guard:
    """The worker's handle on the guard process."""

    def __init__(self) -> None:
        self.deadlines: dict[int, Deadlines] = {}
        self.process = self._start()
        self._send()

    @staticmethod
    def _start() -> subprocess.Popen[bytes]:
        command = [sys.executable, "-I", "-S", "-B", __file__, str(os.getpid())]
        return subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)

    def limit(self, pid: int, deadlines: Deadlines) -> None:
        """Moves a process's deadlines earlier, never later. Use `update` to postpone them."""
        earliest = deadlines.earliest(self.deadlines.get(pid, deadlines))
        if earliest != self.deadlines.get(pid):
            self.update(self.deadlines | {pid: earliest})

    def update(self, deadlines: dict[int, Deadlines]) -> None:
        has_died = self.process.poll() is not None
        if has_died:
            self.process = self._start()
        if has_died or deadlines != self.deadlines:
            self.deadlines = deadlines
            self._send()

    def _send(self) -> None:
        line = " ".join(f"{pid}:{pause_at}:{kill_at}" for pid, (pause_at, kill_at) in self.deadlines.items())
        if self.process.stdin:
            with contextlib.suppress(BrokenPipeError):
                self.process.stdin.write(f"{line}\n".encode())

    def close(self) -> None:
        self.process.communicate()


class _Enforcer:
    """Runs inside the guard process."""

    def __init__(self, worker: int, first_line: bytes) -> None:
        self.worker = worker
        self.deadlines = _parse(first_line)
        # None means unknown: an earlier guard or a node may have paused or resumed any of the processes.
        self.paused: set[int] | None = None

    def enforce(self, now: float) -> None:
        if overdue := [pid for pid, deadlines in self.deadlines.items() if deadlines.kill_at <= now]:
            tree.kill(overdue)
            for pid in overdue:
                del self.deadlines[pid]

        unleased = {pid for pid, deadlines in self.deadlines.items() if deadlines.pause_at <= now}
        if self.paused is None or unleased - self.paused:
            tree.pause(unleased)
        if self.paused is None or self.paused - unleased:
            tree.resume_below(self.worker, skipped={os.getpid(), *unleased})
            # Systems without /proc only have the process groups.
            tree.resume(self.deadlines.keys() - unleased)
        self.paused = unleased

    def next_deadline(self) -> float:
        paused = self.paused or set()
        return min(
            (one.kill_at if pid in paused else min(one) for pid, one in self.deadlines.items()), default=math.inf
        )


def _parse(line: bytes) -> dict[int, Deadlines]:
    entries = (word.split(b":") for word in line.split())
    return {int(pid): Deadlines(float(pause_at), float(kill_at)) for pid, pause_at, kill_at in entries}


def _watch_sigcont() -> int:
    """Returns a descriptor that becomes readable when this process is resumed."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    signal.signal(signal.SIGCONT, lambda *_: None)
    return reader


def _watch(worker: int) -> None:
    # A service manager sends SIGTERM to all processes at once, but running tasks may finish.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    resumed = _watch_sigcont()

    with open(STDIN, "rb", buffering=0, closefd=False) as unbuffered:
        enforcer = _Enforcer(worker, unbuffered.readline())
    unread = b""
    while True:
        wait = 0.0 if enforcer.paused is None else enforcer.next_deadline() - time.monotonic()
        readable, _, _ = select.select([STDIN, resumed], [], [], min(max(wait, 0), 3600))
        if resumed in readable:
            os.read(resumed, 1 << 10)
            enforcer.paused = None
        if STDIN not in readable:
            # Only now, because unread lines may renew leases.
            enforcer.enforce(time.monotonic())
            continue

        if not (data := os.read(STDIN, 1 << 16)):
            break
        *lines, unread = (unread + data).split(b"\n")
        if lines:
            enforcer.deadlines = _parse(lines[-1])
        if enforcer.paused:
            enforcer.enforce(time.monotonic())
    tree.kill(enforcer.deadlines)


if __name__ == "__main__":
    _watch(int(sys.argv[1]))
