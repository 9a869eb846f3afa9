"""A pool of processes for one kind of task. The pool starts and stops the attempts that they run."""

from __future__ import annotations

import logging
import math
import selectors
import signal
import sys
import time
from collections import Counter, deque
from typing import Any

from ..errors import RelaisError
from ..execution import PROCESS_DIED, RELEASE, End, fails_for_good, failure
from ..values import Json
from ..worker_config import Config
from . import line, neighbours, signals, tree
from .attempt import TIMED_OUT, Attempt, earliest_deadline
from .guard import Guard
from .preload import Template
from .process import Process

log = logging.getLogger("relais_jobs")

# All times are in seconds. A worker with short tasks leases as many ahead as it runs in the first time. It gives them back if
# they have waited for the second.
AHEAD, WAIT_MAX = 0.02, 0.25
AHEAD_MAX = 100
# The time that a task has to end after its time limit.
SHORT_GRACE = 0.3
# The time that a task has after its grace, for the `finally` blocks of a function that has polled in vain.
LAST_CALL = 0.3
# The worker gives up when it has no process left, and so many rounds of them have died before they were ready.
FAILED_STARTS_MAX = 3
START_PAUSE_MAX = 30.0
# Retired processes finish their coroutines beside the new one. This limits the memory that they hold.
LOOPS_MAX = 4
# A single look could fall between the death of the processes of a `Pool` and the start of their successors.
LOOKS_AFTER_SIGTERM = 3
PROGRAMS_TERMINATED = "the SIGTERM sent to the worker also reached the task's subprocesses"


class Pool:
    def __init__(
        self,
        config: Config,
        kind: str,
        size: int,
        selector: selectors.BaseSelector,
        guard: Guard,
        template: Template | None = None,
    ) -> None:
        self.config = config
        self.kind = kind
        self.size = size
        self.selector = selector
        self.guard = guard
        self.template = template
        self.count = size if kind == "functions" else 1

        self.processes: list[Process] = []
        self.waiting: deque[Attempt] = deque()
        # The addresses of the cluster, for the clients in the processes.
        self.nodes: list[str] = []
        self.has_ends = False
        self.is_stopping = False
        self.looks_after_sigterm: Counter[Process] = Counter()
        # How long a task takes. It follows a long one at once.
        self.usual_time = 1.0
        # How many tasks in a row have succeeded without output. Any other task breaks off its line.
        self.quiet_successes = 0
        # The memory is checked between two tasks. Only Linux tells the writer of a pipe how much is unread.
        self.has_lines = kind == "functions" and not config.max_memory and sys.platform == "linux"

        self.good_starts = 0
        self.failed_starts = 0
        self.start_at = 0.0
        self.error: RelaisError | None = None

    def _fill(self) -> None:
        if self.is_stopping or time.monotonic() < self.start_at:
            return

        regular = [process for process in self.processes if not process.crashes]
        missing = self.count - sum(not process.is_retired for process in regular)
        limit = self.count if self.kind == "functions" else LOOPS_MAX
        for _ in range(min(missing, limit - len(regular))):
            if not self._add_process():
                return

    def _add_process(self, crashes: int = 0) -> Process | None:
        try:
            process = Process(self.config, self.kind, self.selector, self._on_message, self.template)
        except OSError as error:
            log.warning("can't start a task process: %s", error)
            self._note_failed_start()
            return None
        process.crashes = crashes
        self.guard.limit(process.pid, math.inf)
        self.processes.append(process)
        return process

    def _note_failed_start(self) -> None:
        self.failed_starts += 1
        if any(process.takes_tasks for process in self.processes):
            # The code on disk may be broken, while these processes still have the code that works.
            self.start_at = time.monotonic() + min(self.failed_starts, START_PAUSE_MAX)
        elif self.failed_starts > FAILED_STARTS_MAX * self.count:
            self.error = RelaisError(f"new task processes can't load {self.config.app}; see the errors above")

    def _room(self, process: Process) -> int:
        if not process.takes_tasks:
            return 0
        if self.kind == "functions":
            return 1 - len(process.attempts)

        room = self.size - sum(len(other.attempts) for other in self.processes)
        return min(room, self._tasks_left(process))

    def _tasks_left(self, process: Process) -> int:
        return (self.config.max_tasks or sys.maxsize) - process.tasks_started

    def free(self) -> int:
        """Returns how many more tasks could start now. The number is negative if tasks are waiting."""
        return sum(map(self._room, self.processes)) - self.not_begun()

    def not_begun(self) -> int:
        return len(self.waiting) + sum([len(process.line.attempts) for process in self.processes])

    def ahead(self) -> int:
        ready = [process for process in self.processes if process.takes_tasks]
        ahead = min(AHEAD_MAX, int(len(ready) * AHEAD / self.usual_time))
        if self.config.max_tasks:
            return min(ahead, sum(self._tasks_left(process) - self._room(process) for process in ready))
        return ahead

    def start_waiting(self, now: float) -> None:
        for process in self.processes:
            if now >= process.line.take_back_at:
                self._take_back(process)

        for process in self.processes:
            while self.waiting and self._room(process) > 0:
                self._start(process, self.waiting.popleft())

    def _start(self, process: Process, attempt: Attempt) -> None:
        now = time.monotonic()
        if now >= min(attempt.lease_ends_at, attempt.deadline):
            self._end(attempt, RELEASE)
            return

        order = attempt.order
        if self.kind == "coroutines" and (crashes := order["crashes"]):
            process = neighbours.quarantine_for(self.processes, crashes) or self._add_process(crashes) or process
        if process.nodes != self.nodes:
            process.nodes = self.nodes
            order = order | {"nodes": self.nodes}
        if followers := self._take_followers(process, now):
            process.line.offer(followers)
            order = order | {"line": [(one.id, one.order) for one in followers]}

        self.guard.limit(process.pid, earliest_deadline([attempt, *followers]))
        process.begin(attempt, now)
        process.send(attempt.id, order)

    def _take_followers(self, process: Process, now: float) -> list[Attempt]:
        """Picks extra waiting attempts to send to an idle process, to run after its next attempt."""
        if not (self.waiting and self.has_lines and self.quiet_successes):
            return []

        fair_share = len(self.waiting) // sum(map(self._room, self.processes))
        begun_in_time = int(line.WAIT_MAX / self.usual_time)
        length = min(fair_share, begun_in_time, self.quiet_successes, self._tasks_left(process) - 1, line.LENGTH_MAX)

        followers: list[Attempt] = []
        while len(followers) < length and line.may_line_up(self.waiting[0], now):
            followers.append(self.waiting.popleft())
        return followers

    def _take_back(self, process: Process) -> None:
        self.waiting.extendleft(process.line.take_back())

    def release(self, attempt: Attempt, end: End = RELEASE) -> None:
        """Releases an attempt that hasn't started."""
        self._end(attempt, end)

    def release_waiting(self) -> None:
        for process in self.processes:
            self._take_back(process)
        while self.waiting:
            self._end(self.waiting.popleft(), RELEASE)

    def stop(self, attempt: Attempt, reason: str, grace: float, end: End = RELEASE) -> None:
        """Tells a task to stop. If it still runs shortly after `grace`, its process is killed or retired."""
        process = self._process_of(attempt)
        if process:
            self._take_back(process)
        if attempt in self.waiting:
            self.waiting.remove(attempt)
            self._end(attempt, RELEASE)
            return
        if process is None:
            return

        insist_at = time.monotonic() + grace
        if insist_at + LAST_CALL < attempt.kill_at:
            attempt.insist_at = insist_at
            attempt.kill_at = insist_at + LAST_CALL

        if attempt.stop is None:
            attempt.stop = attempt.held_end or end
            attempt.stop_reason = reason
            self._tell_to_stop(process, attempt)

    def _process_of(self, attempt: Attempt) -> Process | None:
        for process in self.processes:
            if attempt.id in process.attempts or attempt in process.line.attempts:
                return process
        return None

    def _tell_to_stop(self, process: Process, attempt: Attempt) -> None:
        # The child has gone on in its line, so this could hit another task. `_on_next` tries again.
        if process.line.attempts:
            return

        process.send(attempt.id, None)
        if self.kind == "functions" and not attempt.held_end:
            # An exception at an arbitrary line can leave any library in a broken state.
            process.takes_tasks = False
            process.signal(signals.WAKE)

    def tick(self, now: float) -> None:
        if self.waiting and now - self.waiting[0].leased_at > WAIT_MAX:
            self.usual_time = 1.0
            self.release_waiting()
        for process in list(self.processes):
            self._check_process(process, now)
        self._fill()

    def _check_process(self, process: Process, now: float) -> None:
        # If the keeper was killed, the processes below it keep the channel open.
        has_died = process.child.poll() is not None
        while has_died and not process.is_closed and process.read_messages():
            pass
        if process.is_closed:
            return
        overdue = [attempt for attempt in process.attempts.values() if now >= attempt.kill_at]
        must_kill = overdue and not neighbours.may_wait_for_others(process, overdue, now)
        if has_died or now >= process.exit_by or must_kill:
            self._remove(process, has_died=has_died and not must_kill)
            return
        if overdue:
            process.takes_tasks = False

        for attempt in process.attempts.values():
            self._check_times(process, attempt, now)
        if self.is_stopping:
            process.takes_tasks = False
            self._check_programs(process)
        self._close_if_done(process)

    def _check_times(self, process: Process, attempt: Attempt, now: float) -> None:
        if self.kind == "functions" and not attempt.held_end:
            if now >= attempt.insist_at:
                attempt.insist_at = math.inf
                process.signal(signals.INSIST)
            elif now >= process.wake_at:
                process.wake_at = math.inf
                process.signal(signals.WAKE)

        neighbours.prepare_for_timeout(process, attempt, now)
        if attempt.kill_at <= time.monotonic() + SHORT_GRACE + LAST_CALL:
            return
        if now >= attempt.timeout_at:
            self._stop_at_limit(process, attempt, TIMED_OUT)
        elif now >= attempt.limit_at:
            message = f"the task exceeded its time limit of {attempt.order['time_limit']:g}s"
            self._stop_at_limit(process, attempt, failure("TimeLimitExceeded", message))

    def _stop_at_limit(self, process: Process, attempt: Attempt, end: End) -> None:
        attempt.write("stderr", "relais: stopping the task because it reached its time limit\n")
        if self.kind == "functions":
            process.signal(signals.PRINT_STACK)
        self.stop(attempt, "the time limit was reached", SHORT_GRACE, end)

    def _check_programs(self, process: Process) -> None:
        """Stops a function if the SIGTERM sent to the worker also reached the function's subprocesses.

        A `Pool` would wait for their results forever.
        """
        if self.kind != "functions" or self.looks_after_sigterm[process] == LOOKS_AFTER_SIGTERM:
            return
        if not tree.has_pending_sigterm(process.pid):
            return

        self.looks_after_sigterm[process] += 1
        for attempt in process.attempts.values():
            programs = [program for program in tree.below([process.pid]) if program.pid != process.runner]
            is_hit = any(one.started_since(attempt.started_at) and not one.ignores_sigterm for one in programs)
            if is_hit and not attempt.stop:
                log.warning("stopping %s because %s", attempt, PROGRAMS_TERMINATED)
                self.stop(attempt, PROGRAMS_TERMINATED, self.config.grace)

    def _close_if_done(self, process: Process) -> None:
        if (process.is_retired or self.is_stopping) and all(one.held_end for one in process.attempts.values()):
            process.close()

    def deadlines(self) -> dict[int, float]:
        return {process.pid: process.deadline for process in self.processes}

    def _end(self, attempt: Attempt, end: End) -> None:
        end = attempt.finish(end)
        self.has_ends = True

        if end.action == "fail":
            # The message may hold a secret, which only the cluster masks. The task's process has logged the exception,
            # so an error here would reach Sentry as a second event.
            kind = end.body["error"]["type"]
            is_error = kind in (PROCESS_DIED, "Interrupted") and fails_for_good(attempt.order, end)
            level = logging.ERROR if is_error else logging.WARNING
            log.log(level, "%s failed with %s; see `relais logs %s`", attempt, kind, attempt.order["id"])
        elif end is TIMED_OUT:
            level = logging.ERROR if fails_for_good(attempt.order, end) else logging.WARNING
            log.log(level, "%s was stopped because it reached its time limit", attempt)

    def _on_message(self, process: Process, lease: str, kind: str, value: Any) -> None:
        attempt = process.attempts.get(lease)
        if attempt and kind in ("end", "ending"):
            self._on_end(process, attempt, End(*value), has_work_left=kind == "ending")
        elif attempt and kind == "next":
            end, ended_at = value
            self._on_next(process, attempt, End(*end), ended_at)
        elif kind == "ready":
            process.runner = value
            process.takes_tasks = not process.crashes
            self.good_starts += 1
            self.failed_starts = 0
        elif kind == "closed":
            self._remove(process, has_died=True)
        elif kind == "alive":
            process.answered_at = time.monotonic()
        elif kind == "wake":
            process.wake_at = min(process.wake_at, time.monotonic() + value)
        elif kind in ("stdout", "stderr"):
            (attempt.write if attempt else _write_own)(kind, value)
        elif attempt and kind == "used_programs":
            attempt.has_used_programs = True
        elif attempt:
            attempt.news[kind] = value

    def _learn_from(self, attempt: Attempt, end: End, ended_at: float) -> None:
        took = ended_at - attempt.started_at
        self.usual_time = max(took, (self.usual_time + took) / 2, 1e-6)

        is_quiet_success = end.action == "complete" and not attempt.written
        self.quiet_successes = self.quiet_successes + 1 if is_quiet_success else 0

    def _on_next(self, process: Process, attempt: Attempt, end: End, ended_at: float) -> None:
        self._learn_from(attempt, end, ended_at)
        del process.attempts[attempt.id]
        self._end(attempt, end)

        following = process.line.attempts.popleft()
        process.begin(following, ended_at)
        if following.stop:
            self._tell_to_stop(process, following)

    def _on_end(self, process: Process, attempt: Attempt, end: End, *, has_work_left: bool) -> None:
        self._learn_from(attempt, end, time.monotonic())
        self._take_back(process)

        if self._is_caused_by_sigterm(process, attempt, end):
            log.warning("%s was interrupted because %s", attempt, PROGRAMS_TERMINATED)
            attempt.write("stderr", end.note)
            attempt.stop = RELEASE
            attempt.stop_reason = PROGRAMS_TERMINATED
            has_work_left = True
        if attempt.stop and end.action != "complete":
            end = attempt.stop
            has_work_left |= self.kind == "functions"

        if has_work_left:
            attempt.held_end = end
            process.takes_tasks = False
        else:
            del process.attempts[attempt.id]
            self._end(attempt, end)

        limit = self.config.max_memory
        if limit and process.takes_tasks and (used := process.memory_bytes()) > limit:
            log.info("replacing a task process that still uses %d MiB of memory after running %s", used >> 20, attempt)
            process.takes_tasks = False
        if not process.takes_tasks:
            self._close_if_done(process)

    def _is_caused_by_sigterm(self, process: Process, attempt: Attempt, end: End) -> bool:
        if not (self.is_stopping and attempt.has_used_programs) or attempt.stop:
            return False
        return bool(end.body.get("retryable")) and tree.has_pending_sigterm(process.pid)

    def _remove(self, process: Process, *, has_died: bool) -> None:
        now = time.monotonic()
        attempts = process.attempts.values()
        # Other coroutines die with one that blocks their loop. That is no failure of theirs.
        was_stopped = now >= process.deadline or (not has_died and any(now >= one.kill_at for one in attempts))
        for attempt in attempts:
            if attempt.deadline <= now < attempt.timeout_at:
                attempt.stop_reason = "the task was killed because its lease could not be renewed"
                log.warning("killed %s because its lease could not be renewed", attempt)
        self._take_back(process)
        code = process.kill()
        self.processes.remove(process)

        how = (
            f"was terminated by signal {-code} ({signal.strsignal(-code)})" if code < 0 else f"exited with code {code}"
        )
        has_obeyed = process.exit_by < math.inf and code == 0
        if now >= process.exit_by and not has_obeyed:
            log.warning("a task process was killed because a thread or hook prevented it from exiting")
        elif not was_stopped and not has_obeyed:
            log.warning("a task process %s", how)

        # Nobody knows which of several coroutines caused a crash, so none of them fails.
        blame: Json = {"lost": True} if len(attempts) > 1 and self.kind == "coroutines" else {}
        for attempt in attempts:
            crash = failure(PROCESS_DIED, f"the task's process {how}", retryable=attempt.may_follow_mishap, **blame)
            late = TIMED_OUT if now >= attempt.timeout_at else RELEASE
            self._end(attempt, attempt.held_end or attempt.stop or (late if was_stopped else crash))
        for attempt in process.line.attempts:
            self._end(attempt, RELEASE)
        if process.runner is None and not self.is_stopping:
            self._note_failed_start()
        elif has_obeyed:
            # After a crash the next tick does this, which limits how fast processes can crash in a row.
            self._fill()


def _write_own(stream: str, text: str) -> None:
    """Prints output that doesn't belong to any job."""
    print(text, end="", file=getattr(sys, stream), flush=True)
