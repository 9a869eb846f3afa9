"""Tracks what each coroutine starts, so that its work can be stopped without affecting other coroutines.

Python has no hooks for this, so `watch_starts` wraps the methods that start threads and subprocesses.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextvars import Context, ContextVar
from multiprocessing.process import BaseProcess
from typing import Any, TypeAlias

from ..current import CurrentJob
from ..errors import Cancelled
from ..execution import End
from . import tree

# The threads of these packages only wait or report.
HARMLESS_PACKAGES = ("relais_jobs", "asyncio", "sentry_sdk")

Caller: TypeAlias = "asyncio.Task[Any] | None"

owner: ContextVar[Work | None] = ContextVar("owner", default=None)


def runs_again(job: CurrentJob, end: End) -> bool:
    if end.action == "fail":
        return bool(end.body.get("retryable", True)) and job.retries < job.max_retries
    return end.action == "release"


class Work:
    """Everything that one attempt has started."""

    def __init__(self, job: CurrentJob) -> None:
        self.job = job
        self.started_at = time.monotonic()
        self.tasks: set[asyncio.Task[Any]] = set()
        # Each call has the asyncio task that has made it.
        self.calls: dict[Future[Any], Caller] = {}
        self.threads: set[threading.Thread | BaseProcess] = set()
        self.programs: list[tree.Program] = []
        # The threads of executors that are inside one of the calls.
        self.calling: dict[int, Caller] = {}
        self.lock = threading.Lock()

    def call(self, caller: Caller, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Runs in an executor thread."""
        token = owner.set(self)
        try:
            self.calling[threading.get_ident()] = caller
            return function(*args, **kwargs)
        finally:
            # With the lock, `Cancelled` can't reach the thread's next call.
            with self.lock:
                self.calling.pop(threading.get_ident(), None)
            owner.reset(token)

    def interrupt_calls(self, spared: Collection[Caller] = ()) -> None:
        """Stops the calls that the attempt submitted to an executor, unless the caller is in `spared`."""
        for call, caller in list(self.calls.items()):
            if caller not in spared:
                call.cancel()

        with self.lock:
            for thread, caller in list(self.calling.items()):
                if caller not in spared:
                    del self.calling[thread]
                    _raise_in_thread(thread)

    def may_serve_others(self) -> bool:
        """Returns whether other attempts might rely on something that this attempt started.

        For example, an asyncio task might read from a shared connection, or a subprocess might be a shared browser.
        """
        return bool(self.tasks or self._running_programs())

    def interrupt(self) -> None:
        for task in list(self.tasks):
            task.cancel()
        self.interrupt_calls()

        if pids := self._running_programs():
            # A shell would start its next command when the current one is killed.
            for pid in pids:
                tree.send(pid, signal.SIGSTOP)
            tree.kill_below(pids)
            for pid in pids:
                tree.send(pid, signal.SIGKILL)

    def goes_on(self, *, with_daemons: bool) -> bool:
        if self.tasks or self.calls or self._running_programs():
            return True
        for thread in list(self.threads):
            is_daemon = isinstance(thread, threading.Thread) and thread.daemon
            if _is_alive(thread) and (with_daemons or not is_daemon):
                return True
        return bool(self.programs) and self._may_have_orphans()

    def _running_programs(self) -> list[int]:
        pids = []
        for program in self.programs:
            found = tree.find(program.pid)
            if found and found.is_alive and found.started == program.started:
                pids.append(program.pid)
        return pids

    def _may_have_orphans(self) -> bool:
        keeper = os.getppid()
        orphans = [one for one in tree.below([keeper]) if one.parent == keeper and one.pid != os.getpid()]
        return any(orphan.is_alive and orphan.started_since(self.started_at) for orphan in orphans)


def _is_alive(thread: threading.Thread | BaseProcess) -> bool:
    # A process that was closed refuses the question.
    with contextlib.suppress(ValueError):
        return thread.is_alive()
    return False


def _raise_in_thread(ident: int) -> None:
    with contextlib.suppress(ImportError, AttributeError):
        import ctypes

        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(ident), ctypes.py_object(Cancelled))


def create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> asyncio.Task[Any]:
    """The event loop's task factory."""
    task = asyncio.Task(coroutine, loop=loop, **options)
    work = owner.get()
    if work and work.job.in_function:
        work.tasks.add(task)
        task.add_done_callback(work.tasks.discard)
    return task


def watch_starts() -> None:
    _wrap(subprocess.Popen, "__init__", _start_program)
    _wrap(threading.Thread, "start", _start_thread)
    _wrap(BaseProcess, "start", _start_thread)
    _wrap(ThreadPoolExecutor, "submit", _submit)
    _wrap(ProcessPoolExecutor, "submit", _submit)
    os.register_at_fork(after_in_child=lambda: owner.set(None))


def _wrap(kind: type, name: str, watched: Callable[..., Any]) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def method(*args: Any, **kwargs: Any) -> Any:
        if work := owner.get():
            return watched(work, original, *args, **kwargs)
        return original(*args, **kwargs)

    setattr(kind, name, method)


def _start_program(work: Work, start: Callable[..., None], popen: Any, /, *args: Any, **kwargs: Any) -> None:
    start(popen, *args, **kwargs)
    if program := tree.find(popen.pid):
        work.programs.append(program)


def _package_of(thread: object) -> str:
    target = getattr(thread, "_target", None)
    # `Context.run` only calls its first argument.
    if isinstance(getattr(target, "__self__", None), Context):
        target = next(iter(getattr(thread, "_args", ())), None)
    return str(getattr(target, "__module__", "")).partition(".")[0]


def _start_thread(work: Work, start: Callable[..., None], thread: threading.Thread | BaseProcess) -> None:
    package = _package_of(thread)
    start(thread)

    # What middleware starts belongs to the process.
    if work.job.in_function and package not in HARMLESS_PACKAGES:
        work.threads -= {earlier for earlier in list(work.threads) if not _is_alive(earlier)}
        work.threads.add(thread)


def _submit(
    work: Work, submit: Callable[..., Future[Any]], executor: object, function: Any, /, *args: Any, **kwargs: Any
) -> Future[Any]:
    # A slow name server is a common cause of a time-out, and no reason to kill a process.
    is_watched = function is not socket.getaddrinfo
    caller = _current_task()
    if is_watched and isinstance(executor, ThreadPoolExecutor):
        function = functools.partial(work.call, caller, function)

    # The threads that an executor starts also serve other attempts.
    token = owner.set(None)
    try:
        future = submit(executor, function, *args, **kwargs)
    finally:
        owner.reset(token)

    if is_watched:
        work.calls[future] = caller
        future.add_done_callback(work.calls.pop)
    return future


def _current_task() -> Caller:
    # A thread has no loop.
    with contextlib.suppress(RuntimeError):
        return asyncio.current_task()
    return None
