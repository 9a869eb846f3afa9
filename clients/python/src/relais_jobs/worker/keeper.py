"""The parent of a task process. It adopts orphaned subprocesses, and kills them when the task process exits.

This stops subprocesses from escaping by starting a new session or double-forking. If the task process adopted them
itself, they would be lost when it crashed, and `os.wait` in a task would find children that the task never started.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import socket
import struct
import time
from typing import NoReturn

from . import tree

PR_SET_CHILD_SUBREAPER = 36
# A program of another user can't be killed. The keeper gives up after so many seconds.
KILL_LIMIT = 3.0
NUMBER = struct.Struct("i")


def write_number(descriptor: int, number: int) -> None:
    # The worker may be dead.
    with contextlib.suppress(OSError):
        os.write(descriptor, NUMBER.pack(number))


def read_number(status: socket.socket) -> int | None:
    """Returns None if the keeper died without writing anything."""
    data = status.recv(NUMBER.size)
    return int(NUMBER.unpack(data)[0]) if data else None


def adopt_orphans() -> None:
    # Other systems, and a Python without ctypes, have only the process group.
    with contextlib.suppress(ImportError, AttributeError):
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1), 0, 0, 0)


def split(report_to: int | None = None) -> None:
    """Forks, and returns only in the child. The parent becomes the keeper.

    If the worker can't wait for the keeper directly, pass `report_to` to receive the child's exit code.
    """
    adopt_orphans()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    # A blocked SIGTERM stays pending. By that, the worker sees that all of its processes have got the signal.
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
    if child := os.fork():
        _keep(child, report_to)

    if report_to is not None:
        os.close(report_to)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])


def _keep(child: int, report_to: int | None) -> NoReturn:
    while True:
        pid, status = os.wait()
        if pid == child:
            break

    deadline = time.monotonic() + KILL_LIMIT
    while _has_children() and time.monotonic() < deadline:
        tree.kill_below([os.getpid()])

    if report_to is not None:
        write_number(report_to, os.waitstatus_to_exitcode(status))
    _exit_like(status)


def _has_children() -> bool:
    """Reaps dead children. Unlike scanning /proc, this can't miss a process that is in the middle of forking."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _exit_like(status: int) -> NoReturn:
    if os.WIFSIGNALED(status):
        number = os.WTERMSIG(status)
        # A second core dump would replace that of the task.
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
        signal.raise_signal(number)
    os._exit(os.WEXITSTATUS(status))
