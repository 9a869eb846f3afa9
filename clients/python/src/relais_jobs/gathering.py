"""Batches concurrent submissions into a single request.

The first caller sends immediately. While its request is in flight, the next caller opens a batch, which later callers
join. The caller that opened a batch also sends it, so there is no background thread to start, flush at exit or lose in
a fork.

A batch only reports successes. On any other outcome, each caller resends its job separately and gets its own error.
This can't create duplicates, because every job has an idempotency key.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from .errors import RelaisError, Unreachable
from .values import Json

# A larger job gains little from a batch, and would hold up the others.
JOB_BYTES_MAX = 16 << 10
BATCH_BYTES_MAX = 256 << 10
BATCH_JOBS_MAX = 100

# All times are in seconds. After this one, a batch leaves although an earlier request has no answer yet.
HOLD_MAX = 0.02
# How long a batch waits for the next of the callers that have just got their answers. Otherwise, threads that submit
# in a loop would form two groups that take turns.
LINGER_MAX = 0.002
# A caller sends its job itself if the sender of its batch is stuck for so long, such as in a signal handler.
SENDER_LIMIT = 15.0
# How long jobs go alone after a whole batch was refused, such as by a proxy.
REFUSAL_PAUSE = 60.0


class _Bell:
    """Wakes one thread. Much cheaper than a `threading.Event`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def ring(self) -> None:
        if self._lock.locked():
            self._lock.release()

    def wait(self, seconds: float) -> None:
        self._lock.acquire(timeout=seconds)


class _Submit:
    def __init__(self, body: bytes) -> None:
        self.body = body
        self.bell = _Bell()
        self.answer: Json | None = None


class _Batch:
    def __init__(self, first: _Submit) -> None:
        self.sender = first
        self.thread = threading.get_ident()
        self.submits = [first]
        self.size = len(first.body)
        self.leaves_by = time.monotonic() + HOLD_MAX

    @property
    def is_full(self) -> bool:
        return len(self.submits) >= BATCH_JOBS_MAX or self.size + JOB_BYTES_MAX > BATCH_BYTES_MAX

    def takes_caller(self) -> bool:
        # A signal handler would wait for the thread that it has interrupted.
        is_own = self.thread == threading.get_ident()
        # Its sender may have been interrupted before it could take charge.
        is_overdue = time.monotonic() > self.leaves_by
        return not (self.is_full or is_own or is_overdue)


class Gatherer:
    """Batches submissions for one process and token. `send_batch` tries once, while `send_job` retries."""

    def __init__(self, send_job: Callable[[bytes], Json], send_batch: Callable[[bytes], Json]) -> None:
        self._send_job = send_job
        self._send_batch = send_batch
        # A signal handler may submit while its thread holds the lock.
        self._lock = threading.RLock()
        self._open: _Batch | None = None
        self._under_way: _Batch | None = None
        self._expected_callers = 0
        self._linger = 0.0
        # When a caller has last come, or got its answer.
        self._active_at = 0.0
        self._paused_until = 0.0

    def submit(self, body: bytes) -> Json:
        """Submits a job that has an idempotency key, and returns the response once the cluster has stored it."""
        if len(body) > JOB_BYTES_MAX or time.monotonic() < self._paused_until:
            return self._send_job(body)

        own = _Submit(body)
        batch = self._join(own)
        if batch.sender is own:
            self._lead(batch)
        else:
            own.bell.wait(SENDER_LIMIT)
        return own.answer or self._send_job(body)

    def _join(self, submit: _Submit) -> _Batch:
        with self._lock:
            batch = self._open
            if batch is None or not batch.takes_caller():
                batch = self._open = _Batch(submit)
                return batch

            batch.submits.append(submit)
            batch.size += len(submit.body)
            self._active_at = time.monotonic()
            if self._time_to_wait(batch) <= 0:
                batch.sender.bell.ring()
            return batch

    def _time_to_wait(self, batch: _Batch) -> float:
        if batch.is_full:
            return 0
        if self._under_way:
            return batch.leaves_by - time.monotonic()
        if len(batch.submits) < self._expected_callers:
            return min(self._active_at + self._linger, batch.leaves_by) - time.monotonic()
        return 0

    def _lead(self, batch: _Batch) -> None:
        took = 0.0
        try:
            self._gather(batch)
            sent_at = time.monotonic()
            self._send(batch.submits)
            took = time.monotonic() - sent_at
        finally:
            self._finish(batch, took)

    def _gather(self, batch: _Batch) -> None:
        while (seconds := self._time_to_wait(batch)) > 0:
            batch.sender.bell.wait(seconds)

        with self._lock:
            if self._open is batch:
                self._open = None
            self._under_way = batch

    def _send(self, submits: list[_Submit]) -> None:
        if len(submits) == 1:
            submits[0].answer = self._send_job(submits[0].body)
            return

        try:
            results = self._send_batch(b"[%b]" % b",".join([submit.body for submit in submits]))["results"]
        except Unreachable:
            return
        except RelaisError:
            self._paused_until = time.monotonic() + REFUSAL_PAUSE
            return

        for submit, result in zip(submits, results, strict=True):
            if "problem" not in result:
                submit.answer = result

    def _finish(self, batch: _Batch, took: float) -> None:
        with self._lock:
            if self._open is batch:
                self._open = None
            if self._under_way is batch:
                self._under_way = None

            self._expected_callers = len(batch.submits)
            self._linger = min(took, LINGER_MAX)
            self._active_at = time.monotonic()
            if following := self._open:
                self._expected_callers += len(following.submits)
                following.sender.bell.ring()
            for submit in batch.submits:
                submit.bell.ring()
