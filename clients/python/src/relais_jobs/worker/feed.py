"""Leases jobs for a pool, and reports on them.

Reports are sent in one request at a time, which also asks for enough jobs to fill the pool. While the pool is idle, a
second request long-polls for jobs. Each runs in its own thread, which passes the response to the main loop.
"""

from __future__ import annotations

import logging
import math
import queue
import threading
import time
import uuid
from collections.abc import Callable

from ..app import CELERY_NAMESPACE_LABEL, DEFAULT_NAMESPACE
from ..application import Application
from ..errors import RelaisError, RequestRefused, Unreachable
from ..execution import failure
from ..transport import ForeignAnswer, HttpTransport
from ..values import Json, duration, encode
from ..worker_config import Config
from .attempt import TIMED_OUT, Attempt, Report
from .pool import Pool
from .rates import Rates

log = logging.getLogger("relais_jobs")

# The limits of one request.
LEASES_MAX, REPORTS_MAX, BYTES_MAX = 100, 200, 4 << 20
# After a 413, requests shrink down to this size, for so many seconds.
BYTES_MIN = 4 << 10
SHRINK_FOR = 60.0
# How long a request waits for jobs, in seconds. A worker that stops waits for its answer.
WAIT = 2.0
# The pause after a failure, and after a refusal such as that of a rate limit, in seconds.
PAUSE = 0.1
REFUSAL_PAUSE = 0.3
# While short tasks wait here, an end waits for theirs for up to so many seconds. Each request costs the cluster a commit.
GATHER_MAX = 0.01

Post = Callable[[Callable[[], None]], None]
Then = Callable[[Json | Exception], None]


class Lane:
    """A thread that sends one request at a time."""

    def __init__(self, transport: HttpTransport, post: Post) -> None:
        self.transport, self.post, self.is_busy = transport, post, False
        self.requests: queue.SimpleQueue[tuple[bytes, str | None, float, Then]] = queue.SimpleQueue()
        threading.Thread(target=self._run, daemon=True).start()

    def send(self, body: bytes, key: str | None, limit: float, then: Then) -> None:
        self.is_busy = True
        self.requests.put((body, key, limit, then))

    def _run(self) -> None:
        while True:
            self._exchange(*self.requests.get())

    def _exchange(self, body: bytes, key: str | None, limit: float, then: Then) -> None:
        answer: Json | Exception
        try:
            answer = self.transport.send_once("POST", "leases:batch", body, key=key, limit=limit)
        except Exception as error:  # noqa: BLE001 - the main loop gets it
            answer = error

        def finish() -> None:
            self.is_busy = False
            then(answer)

        self.post(finish)


class Feed:
    def __init__(
        self, config: Config, app: Application, tasks: list[str], pool: Pool, transport: HttpTransport, post: Post
    ) -> None:
        self.config = config
        self.app = app
        self.tasks = tasks
        self.rates = Rates(app.rate_limits)
        self.pool = pool
        self.reporting = Lane(transport, post)
        self.polling = Lane(transport, post)
        self.attempts: dict[str, Attempt] = {}
        self.ask: Json = {
            "worker": config.name,
            "tasks": tasks,
            "lease": duration(config.lease),
            "labels": config.labels,
        }
        self.ask |= {"queues": config.queues} if config.queues else {}
        if app.client.namespace != DEFAULT_NAMESPACE:
            self.ask["namespace"] = app.client.namespace
        elif config.is_celery:
            # The jobs that 0.9.0 queued require this label. Unlike `namespace`, it also works during an upgrade.
            self.ask["labels"] = {**config.labels, CELERY_NAMESPACE_LABEL: DEFAULT_NAMESPACE}
        self.noted_nodes: object = None
        self.limit = min(6, max(2, config.lease / 3))
        self.bytes_max = BYTES_MAX
        self.shrunk_until = 0.0

        # It changes only after an answer, so the next request brings the jobs of an answer that was lost.
        self.lease_key = uuid.uuid4().hex
        self.has_used_key = False
        self.is_asking = False
        self.is_due = False
        self.is_cut_off = False
        # Whether the cluster has ever accepted a request, and so the token, the queues and the names of the tasks.
        self.is_accepted = False
        self.error: RelaisError | None = None
        # Whether the last request has got all the jobs that it asked for, or enough to fill the pool.
        # Only then are jobs leased ahead.
        self.has_backlog = False
        self.paused_until = 0.0
        # When the ends that wait for others must be reported.
        self.report_at = math.inf

    def tick(self, now: float) -> None:
        self.pool.tick(now)
        if now > self.shrunk_until:
            self.bytes_max = BYTES_MAX
        self.is_due = any(attempt.is_due(now) for attempt in self.attempts.values())

    def next_step_at(self) -> float:
        """Returns the time by which `step` must be called again if no event occurs first."""
        return min([self.report_at] + [process.line.take_back_at for process in self.pool.processes])

    def step(self, now: float) -> None:
        if self.pool.is_stopping:
            self.pool.release_waiting()
        self.pool.start_waiting(now)
        self._gather_ends(now)
        if now < self.paused_until:
            return
        if self.is_due and not self.reporting.is_busy:
            self._report(now)
        if not self.is_asking and not self.pool.is_stopping and self.pool.free() > 0 and not self._has_late_results():
            self._send(self.polling, [], [], now)

    def _has_late_results(self) -> bool:
        """After an outage, a poll that overtook these results could lease their jobs again."""
        return self.is_cut_off and any(attempt.end for attempt in self.attempts.values())

    def _gather_ends(self, now: float) -> None:
        if not self.pool.has_ends:
            return

        self.report_at = min(self.report_at, now + GATHER_MAX)
        if self.is_due or now >= self.report_at or not self.pool.not_begun():
            self.is_due = True
            self.pool.has_ends = False
            self.report_at = math.inf

    def _report(self, now: float) -> None:
        self.is_due = False
        reports: list[Report] = []
        texts: list[bytes] = []
        size = 0
        due = [attempt for attempt in self.attempts.values() if attempt.is_due(now)]
        for attempt in sorted(due, key=lambda one: one.reported_at):
            own = attempt.reports(self.bytes_max // 2, now)
            own_texts = [encode({"lease_id": attempt.id, "action": one.action, "body": one.body}) for one in own]
            size += sum(map(len, own_texts))
            if reports and (size > self.bytes_max or len(reports) + len(own) > REPORTS_MAX):
                self.is_due = True
                break

            attempt.reported_at = now
            reports += own
            texts += own_texts
        if reports:
            self._send(self.reporting, reports, texts, now)

    def _send(self, lane: Lane, reports: list[Report], texts: list[bytes], now: float) -> None:
        room = self.pool.free() + (self.pool.ahead() if self.has_backlog else 0)
        count = 0 if self.is_asking or self.pool.is_stopping else max(0, min(room, LEASES_MAX))
        if count and not self.has_used_key:
            self.has_used_key = True
            self.ask["tasks"] = self.rates.allowed(self.tasks, now)
        if self.rates.needs_single_leases(self.ask["tasks"]):
            count = min(count, 1)

        wait = min(WAIT, self.rates.time_until_change(now)) if self.is_accepted and not reports else 0
        ask = self.ask | {"max": count, "wait": duration(wait)} if count else None
        self.is_asking |= count > 0
        body = b'{"reports":[%b],"lease":%b}' % (b",".join(texts), encode(ask))

        def then(answer: Json | Exception) -> None:
            self.is_asking &= count == 0
            if isinstance(answer, Exception):
                self._failed(answer, reports, len(body))
            else:
                self._answered(answer, reports, count, now)

        lane.send(body, self.lease_key if count else None, wait + self.limit, then)

    def _answered(self, answer: Json, reports: list[Report], count: int, sent_at: float) -> None:
        if self.is_cut_off:
            log.info("the cluster is responding again")
        self.is_cut_off = False
        self.is_accepted = True

        for report, result in zip(reports, answer["results"], strict=True):
            self._take_result(report, result, sent_at)
        if count:
            self.lease_key = uuid.uuid4().hex
            self.has_used_key = False
            is_full = len(answer["leases"]) >= min(count, self.pool.size) and answer["waited_ms"] < 50
            self.has_backlog = is_full and self.app.may_prefetch
            self.rates.note_answer(self.ask["tasks"], [one["job"]["requires"]["task"] for one in answer["leases"]])
        if answer["leases"]:
            self._note_nodes()
        for lease in answer["leases"]:
            # Counted from the request, a lease is never taken for younger than it is, also if this process was frozen.
            leased_at = sent_at + answer["waited_ms"] / 1000
            lease["job"]["lease_expires_at"] = lease["expires_at"]
            self._accept(Attempt(lease, self.app.order_of(lease["job"]), leased_at, self.config.lease))

    def _note_nodes(self) -> None:
        transport = self.reporting.transport
        if self.noted_nodes != (transport.current, transport.nodes):
            self.noted_nodes = (transport.current, transport.nodes)
            self.pool.nodes = transport.known_nodes()

    def _accept(self, attempt: Attempt) -> None:
        self.attempts[attempt.id] = attempt
        if declined := self.app.decline(attempt.order):
            log.warning("%s doesn't fit this worker's code, so it waits for another worker", attempt)
            self.pool.release(attempt, declined)
            return
        if not self.rates.admit(attempt.order.get("rated_as", ""), time.monotonic()):
            self.pool.release(attempt)
            return

        self.pool.waiting.append(attempt)
        # If this worker dies, such a job fails although it has only waited here.
        if attempt.order["at_most_once"]:
            self.has_backlog = False

    def _failed(self, error: Exception, reports: list[Report], size: int) -> None:
        queues = self.ask.get("queues", ())
        if isinstance(error, RequestRefused) and error.status == 403 and queues:
            if self.app.optional_queue in queues:
                self.ask["queues"] = [queue for queue in queues if queue != self.app.optional_queue]
                return
            if self.app.has_implied_queues:
                del self.ask["queues"]
                return

        if isinstance(error, RelaisError) and self._is_final(error):
            self.error = error
        elif not self.is_cut_off:
            log.warning("request failed, retrying: %s", error)
        self.is_cut_off = True

        pause = PAUSE if isinstance(error, Unreachable) else REFUSAL_PAUSE
        self.paused_until = time.monotonic() + pause
        if isinstance(error, RequestRefused) and error.status == 413:
            self._shrink(reports, size)

    def _is_final(self, error: RelaisError) -> bool:
        """Returns whether the error can only be fixed by changing the worker's settings."""
        if isinstance(error, (Unreachable, ForeignAnswer)):
            return False
        if isinstance(error, RequestRefused):
            return error.status in (401, 403) or (error.status in (400, 404, 422) and not self.is_accepted)
        return not self.is_accepted

    def _shrink(self, reports: list[Report], size: int) -> None:
        now = time.monotonic()
        self.bytes_max = max(BYTES_MIN, min(size, self.bytes_max) // 2)
        self.shrunk_until = now + SHRINK_FOR
        if len(reports) != 1 or len(encode(reports[0].body.get("result"))) < BYTES_MIN:
            return

        # A result can't be split. Without an end, the job would be lost and run again, with the same result.
        attempt = reports[0].attempt
        if now > attempt.renewed_at + self.config.lease / 2:
            self._refuse(
                attempt,
                f"a proxy rejected the task's result with HTTP 413; configure it to accept requests of {size} bytes",
            )

    def _refuse(self, attempt: Attempt, message: str) -> None:
        log.error("%s failed: %s", attempt, message)
        attempt.end = failure("Refused", message, retryable=False)
        self.is_due = True

    def _take_result(self, report: Report, result: Json, sent_at: float) -> None:
        attempt = report.attempt
        status = result["status"]
        if status >= 500 or status == 429:
            self.paused_until = time.monotonic() + PAUSE
        elif status == 200 and not report.is_last:
            attempt.accepted(report, sent_at)
            self.is_due |= attempt.is_due(sent_at)
            if result["cancel_requested"]:
                attempt.is_cancelled = True
                self.pool.stop(attempt, "the job was cancelled", self.config.grace)
        elif (
            status in (400, 422)
            and report.action != "heartbeat"
            and report.body.get("error", {}).get("type") != "Refused"
        ):
            message = f"the cluster rejected the task's outcome: {RequestRefused(status, result['problem'])}"
            self._refuse(attempt, message)
        elif report.action == "heartbeat" and attempt.end and attempt.end is not TIMED_OUT:
            # The lease is over, but the cluster may still accept the outcome.
            attempt.pieces.clear()
            attempt.news.clear()
            self.is_due = True
        elif self.attempts.pop(attempt.id, None) and status != 200 and attempt.end is not TIMED_OUT:
            log.warning("abandoning %s: %s", attempt, RequestRefused(status, result["problem"]))
            attempt.has_lost_lease = True
            self.pool.stop(attempt, "the job's lease was lost", 0)

    def is_done(self, now: float) -> bool:
        """Returns whether the feed is idle, and every remaining report is too late for the cluster to accept."""
        # A proxy keeps a request for jobs open when its client has gone. The jobs in its answer would be lost.
        if self.pool.processes or self.reporting.is_busy or self.polling.is_busy:
            return False
        return all(now > attempt.renewed_at + self.config.lease for attempt in self.attempts.values())
