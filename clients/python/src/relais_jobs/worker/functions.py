"""Runs plain functions in a child's main thread, and raises an exception in that thread to stop them."""

from __future__ import annotations

import functools
import math
import os
import resource
import signal
import sys
import threading
import time
from collections import deque
from typing import NoReturn

from .. import current, execution
from ..application import Application
from ..current import CurrentJob
from ..errors import Cancelled
from ..execution import End
from ..values import Json
from . import signals, tree
from .channel import Channel
from .line import ChildLine
from .work import runs_again


class Functions:
    def __init__(self, app: Application, channel: Channel, line: ChildLine) -> None:
        self.app = app
        self.channel = channel
        self.line = line
        self.asking = threading.Lock()
        self.has_missed_signal = False
        # No further task runs in a process after `Cancelled`, so this is never reset.
        self.has_raised_cancel = False
        self.has_raised_timeout = False
        self.soft_timeout = math.inf
        self.started_at = 0.0
        for number in (signals.WAKE, signals.INSIST):
            signal.signal(number, self._on_signal)

    def run(self) -> None:
        while message := self.channel.receive():
            lease, order = message
            if order is None:
                continue

            execution.adopt_nodes(self.app.client, order)
            self.line.orders = deque(order.pop("line", ()))
            while self._run_task(lease, order):
                lease, order = self.line.orders.popleft()

    def _run_task(self, lease: str, order: Json) -> bool:
        """Returns whether the next task in the batch should run now."""
        report = functools.partial(self.channel.send, lease)
        job = CurrentJob(order, report, functools.partial(self._is_cancelled, order["id"]))
        threads_before = threading.enumerate()
        usage_before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.started_at = time.monotonic()
        self.soft_timeout = execution.soft_timeout(self.app.client, order) or math.inf
        self.has_raised_timeout = False

        current.of_process[:] = [job]
        if self.has_missed_signal:
            self.has_missed_signal = False
            self._wake_after(0)
        self._wake_after(self.soft_timeout)
        end = self.app.call(order, job)
        flush_output()
        if self.channel.is_in_fork:
            exit_fork(end)
        with self.asking:
            current.of_process.clear()

        if end.action == "complete":
            if self.line.claim_next():
                report("next", [end, time.monotonic()])
                return True
            report("end", end)
            return False

        if resource.getrusage(resource.RUSAGE_CHILDREN) != usage_before:
            report("used_programs", None)
        may_overlap = self.has_raised_timeout or (runs_again(job, end) and self._has_work_left(threads_before))
        report("ending" if may_overlap else "end", end)
        return False

    def _has_work_left(self, threads_before: list[threading.Thread]) -> bool:
        # Libraries start daemon threads at their first use, such as the one that sends an error to Sentry.
        if any(not thread.daemon and thread not in threads_before for thread in threading.enumerate()):
            return True
        others = [program for program in tree.below([os.getppid()]) if program.pid != os.getpid()]
        return any(program.is_alive and program.started_since(self.started_at) for program in others)

    def _is_cancelled(self, job_id: str) -> bool:
        # While a task runs, the worker sends nothing else than its cancel.
        with self.asking:
            return [job.id for job in current.of_process] == [job_id] and self.channel.has_message()

    def _wake_after(self, seconds: float) -> None:
        """Asks the worker to wake this process. A local timer would need SIGALRM or a thread, which can break tasks."""
        if seconds < math.inf:
            self.channel.send("", "wake", seconds)

    def _on_signal(self, number: int, _frame: object) -> None:
        """Raises each exception only once, so that the task can clean up."""
        if not current.of_process:
            self.has_missed_signal = True
            return
        if self.has_raised_cancel:
            return

        job = current.of_process[0]
        if not job.in_function:
            self._wake_after(0)
        elif self.channel.has_message():
            if number == signals.INSIST or not job.polls_cancel:
                self.has_raised_cancel = True
                job.has_seen_cancel = True
                raise Cancelled
        elif not self.has_raised_timeout:
            time_left = self.started_at + self.soft_timeout - time.monotonic()
            if time_left <= 0:
                self.has_raised_timeout = True
                raise self.app.soft_timeout_error(self.soft_timeout)
            self._wake_after(time_left)


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (AttributeError, OSError, ValueError):
            # The task has closed or replaced it.
            continue


def exit_fork(end: End) -> NoReturn:
    """Exits a process that a task forked, once the task function returns. Only the parent may report results."""
    error = end.body.get("error")
    if error is None:
        os._exit(0)
    if error["type"] != "SystemExit":
        os._exit(1)
    code = error["message"] or "0"
    os._exit(int(code) if code.isdecimal() else 1)
