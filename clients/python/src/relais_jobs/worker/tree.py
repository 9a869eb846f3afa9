"""Finds and kills a process's descendants. The guard imports this module without the rest of the package."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections import defaultdict
from collections.abc import Collection
from typing import NamedTuple

# How long to wait for killed processes, in seconds. One that hangs in the kernel runs no more code of its own.
DEATH_LIMIT = 0.5
LOOK_EVERY = 0.002
LISTINGS_MAX = 5
SIGTERM_BIT = 1 << (signal.SIGTERM - 1)


class Program(NamedTuple):
    pid: int
    parent: int
    is_alive: bool
    # In clock ticks since the boot.
    started: int
    memory_bytes: int
    ignores_sigterm: bool

    def started_since(self, moment: float) -> bool:
        """`moment` uses the monotonic clock."""
        since_boot = moment + time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
        return self.started >= int(since_boot * os.sysconf("SC_CLK_TCK"))


def find(pid: int) -> Program | None:
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            fields = file.read().rpartition(b")")[2].split()
        return Program(
            pid,
            parent=int(fields[1]),
            is_alive=fields[0] != b"Z",
            started=int(fields[19]),
            memory_bytes=int(fields[21]) * os.sysconf("SC_PAGE_SIZE"),
            ignores_sigterm=bool(int(fields[30]) & SIGTERM_BIT),
        )
    except (OSError, IndexError):
        return None


def has_pending_sigterm(pid: int) -> bool:
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status", "rb") as file:
        return any(int(line.split()[1], 16) & SIGTERM_BIT for line in file if line.startswith(b"ShdPnd:"))
    return False


def _all_programs() -> list[Program]:
    seen: dict[int, Program | None] = {}
    # A daemon forks and exits. If it does so during the search, only the next listing has its child.
    with contextlib.suppress(FileNotFoundError):
        for _ in range(LISTINGS_MAX):
            new = {int(name) for name in os.listdir("/proc") if name.isdecimal()} - seen.keys()
            if not new:
                break
            seen.update((pid, find(pid)) for pid in sorted(new))
    return [program for program in seen.values() if program]


def below(roots: Collection[int]) -> list[Program]:
    """Returns the descendants, with each parent before its children."""
    children = defaultdict(list)
    for program in _all_programs():
        children[program.parent].append(program)

    found: list[Program] = []
    parents = list(roots)
    while parents:
        for program in children.pop(parents.pop(), []):
            found.append(program)
            parents.append(program.pid)
    return found


def send(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def kill_below(roots: Collection[int]) -> None:
    """Kills all descendants of `roots`. Repeats the search, because a process may fork before it is killed."""
    deadline = None
    while programs := below(roots):
        for program in programs:
            send(program.pid, signal.SIGKILL)

        is_late = deadline is not None and time.monotonic() > deadline
        if is_late or not any(program.is_alive for program in programs):
            return
        deadline = deadline or time.monotonic() + DEATH_LIMIT
        time.sleep(LOOK_EVERY)


def kill(leaders: Collection[int]) -> None:
    """Kills each leader's process group, along with any descendants that have moved to another group."""
    # On a busy machine the search takes a while, and the tasks must not run on meanwhile.
    for leader in leaders:
        send(-leader, signal.SIGSTOP)
        # The leader is a keeper, which reaps the dead.
        send(leader, signal.SIGCONT)
    kill_below(leaders)

    # Only a keeper knows for sure that nothing is left below it. Then it exits.
    deadline = time.monotonic() + DEATH_LIMIT
    for leader in leaders:
        while (keeper := find(leader)) and keeper.is_alive and time.monotonic() < deadline:
            time.sleep(LOOK_EVERY)
        send(-leader, signal.SIGKILL)
