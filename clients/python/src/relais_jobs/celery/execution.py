"""Runs a job's message through Celery's tracer, and converts the outcome to the attempt's final report.

When an attempt is lost, no process is left to call the error callbacks, so the job always gets another attempt. That
attempt reports the loss to Celery's `Request`, which uses `acks_late` to decide whether the task runs again.
"""

from __future__ import annotations

import contextlib
from datetime import datetime, timezone
from typing import Any

import kombu
from billiard.einfo import ExceptionInfo
from celery import signals, states
from celery.app import trace
from celery.backends.base import BaseBackend
from celery.exceptions import ChordError, Reject, TimeLimitExceeded, WorkerLostError
from kombu.exceptions import ContentDisallowed
from kombu.serialization import prepare_accept_content
from kombu.utils.imports import symbol_by_name

from ..current import CurrentJob, running
from ..errors import Cancelled, RelaisError, Unreachable
from ..execution import RELEASE, End, failure
from ..values import Json, duration, encode
from . import delivery, messages, outcomes, publishing, records, scheduled
from .backend import STORED_BYTES_MAX
from .chords import CHORD_TASK, Chord
from .client import Client
from .delivery import Delivery
from .history import Mishap
from .messages import ATTEMPTS_MAX, Message

# After so many mishaps in a row, a task counts as one that kills its worker. If even its error callbacks do so, they are
# left out after twice as many.
MISHAPS_MAX = 4
# These differ between a message and its retry.
RETRY_HEADERS = ("retries", "eta", "origin", "parent_id", "argsrepr", "kwargsrepr", "ignore_result", "timelimit")
ALREADY_COUNTED = (
    "the task was not run, because the result backend has already counted it as a failed member of its chord, and a "
    "second result would prevent the chord from finishing. Start the chord again instead"
)


class Execution:
    """One attempt."""

    def __init__(self, celery: Any, client: Client, hostname: str, order: Json, job: CurrentJob) -> None:
        self.celery = celery
        self.client = client
        self.hostname = hostname
        self.order = order
        self.job = job
        self.is_requeued = False

    def run(self) -> End:
        token = running.set(self.job)
        try:
            return self._run()
        except Cancelled:
            return RELEASE
        except ContentDisallowed as error:
            advice = "add its serializer to accept_content, or send it as JSON"
            return outcomes.refusal(error, f"{error}; {advice}")
        except Unreachable:
            # The next attempt treats it like a lost worker, if the task may have begun.
            return RELEASE
        except RelaisError as error:
            return outcomes.refusal(error, str(error))
        except Exception as error:  # noqa: BLE001 - a message that can't be read must not stop the worker
            return outcomes.refusal(error, f"the worker can't process the message: {error!r}")
        except BaseException as error:  # noqa: BLE001 - with Celery's own pool, this would end the process
            return outcomes.exited(error)
        finally:
            self.job.in_function = False
            running.reset(token)
            delivery.current = None

    def _run(self) -> End:
        order = self.order
        message = messages.message_of(self.client, order["headers"], self.job.queue, order["payload"])
        own = delivery.current = Delivery(self.job, message, "celery" in order["payload"], order["clock_offset"])
        if order["is_unpublished"]:
            scheduled.send_publish_signals(message, self._request_for(message).message.payload)
        request = self._request_for(message)

        if order["has_failed_before"] and _is_counted_in_chord(request):
            return failure("ChordError", ALREADY_COUNTED, retryable=False)
        if order["mishap"] and (end := self._tell_of_mishap(own, request)):
            return end
        if request.expires and request.revoked():
            return self._cancel_job("expired")
        if message.task == CHORD_TASK:
            return self._run_chord(own, request)
        return self._trace(own, request)

    def _request_for(self, message: Message) -> Any:
        headers = message.headers
        received = kombu.Message(
            message.body,
            content_type=message.content_type,
            content_encoding=message.content_encoding,
            headers=headers,
            properties={**message.properties, "priority": message.level, "correlation_id": message.id, "reply_to": ""},
            delivery_info={"exchange": "", "routing_key": message.queue, "redelivered": self.order["is_redelivered"]},
            accept=prepare_accept_content(self.celery.conf.accept_content),
        )
        task = self.celery.tasks[message.task]
        request_class = symbol_by_name(task.Request)
        return request_class(received, app=self.celery, task=task, hostname=self.hostname, on_reject=self._on_reject)

    def _on_reject(self, _log: object, _errors: object, requeue: bool) -> None:
        self.is_requeued = requeue

    def _tell_of_mishap(self, own: Delivery, request: Any) -> End | None:
        """Returns None if the task must run again."""
        kind, description = self.order["mishap"]
        count = self.order["mishaps"]
        if count > 2 * MISHAPS_MAX:
            return failure("WorkerLostError", f"{description}, {count} times in a row", retryable=False)

        may_run_again = count < MISHAPS_MAX
        is_redelivered = kind == Mishap.LOST_WORKER and request.task.acks_late
        if may_run_again and (is_redelivered or own.message.task == CHORD_TASK):
            return None

        if not request.task.acks_late:
            request.acknowledge()
        error = self._report_to_celery(request, kind, description)
        if self.is_requeued and may_run_again:
            self.is_requeued = request.acknowledged = own.has_failed = False
            own.status = own.result = None
            return None

        if self.is_requeued and kind != Mishap.TIME_LIMIT:
            # Celery has expected another delivery, so it has told nobody yet.
            request.task.backend.mark_as_failure(
                request.id, error, request=request._context, store_result=request.store_errors
            )
        if own.retry:
            return self._retry(own, own.retry, error)
        return outcomes.failed(error, f"{description}; the task was not restarted", own)

    def _report_to_celery(self, request: Any, kind: str, description: str) -> Exception:
        if kind == Mishap.TIME_LIMIT:
            request.on_timeout(False, self.order["time_limit"])
            return TimeLimitExceeded(self.order["time_limit"])  # type: ignore[no-any-return]

        try:
            raise WorkerLostError(f"Worker exited prematurely: {description}.")
        except WorkerLostError as error:
            request.on_failure(ExceptionInfo())
            return error  # type: ignore[no-any-return]

    def _run_chord(self, own: Delivery, request: Any) -> End:
        chord = Chord(self.celery, self.client, own, request)
        try:
            is_ready = chord.is_ready()
        except ChordError as error:
            return outcomes.failed(error, str(error), own)
        except Unreachable:
            is_ready = False

        if is_ready:
            end = self._trace(own, request)
            return outcomes.failed(own.chord_error, str(own.chord_error), own) if own.chord_error else end
        if self.job.attempt >= ATTEMPTS_MAX:
            return self._hand_over(own.message)
        return End("release", {"delay": duration(chord.pause)})

    def _trace(self, own: Delivery, request: Any) -> End:
        task = request.task
        signals.task_received.send(sender=self.hostname, request=request)
        if not task.acks_late:
            request.acknowledge()

        context = request.request_dict
        context.update(request.message.payload[2] or {}, is_eager=False)
        try:
            self.job.in_function = True
            value, info, _, _ = trace.trace_task(task, request.id, request.args, request.kwargs, context)
        except Reject as error:
            value, info = ExceptionInfo(), trace.TraceInfo(states.REJECTED, error)
        except Cancelled:
            self._announce_termination(request)
            raise
        finally:
            self.job.in_function = False
        if self.job.has_seen_cancel:
            raise Cancelled

        if info is not None and info.state == states.RETRY and own.retry:
            return self._retry(own, own.retry, info.retval, value.traceback)
        if own.retry:
            # The task has called `retry(throw=False)`, and has gone on.
            publishing.submit(self.client, own.retry)

        if info is None:
            is_shown = own.status is None and not (task.ignore_result or context.get("ignore_result"))
            return outcomes.succeeded(own, _as_result(value) if is_shown else None)
        if info.state == states.IGNORED:
            return outcomes.ignored(own)

        with contextlib.suppress(MemoryError):
            request.on_failure(value, return_ok=True)
        if self.is_requeued:
            return RELEASE
        return outcomes.failed(info.retval, None, own, value.traceback)

    def _announce_termination(self, request: Any) -> None:
        """Sends `task_revoked` if the task was cancelled, but not if it timed out or the worker is shutting down."""
        self.job.in_function = False
        with contextlib.suppress(RelaisError):
            if signals.task_revoked.receivers and self.client.job(self.job.id).info()["cancel_requested"]:
                details = {"terminated": True, "signum": None, "expired": False}
                signals.task_revoked.send(sender=request.task, request=request._context, **details)

    def _retry(self, own: Delivery, retry: Message, cause: Exception, traceback: str = "") -> End:
        with contextlib.suppress(RelaisError):
            if publishing.is_revoked(self.client, own.message.id):
                return self._cancel_job("revoked")

        has_attempts_left = self.job.retries < self.job.max_retries
        if has_attempts_left and self._is_same_job(own.message, retry):
            seconds = (retry.eta - datetime.now(timezone.utc)).total_seconds() if retry.eta else 0
            return outcomes.retried(cause, seconds, own, traceback)
        if own.is_from_celery:
            return self._hand_over(retry, traceback)

        # A workflow waits for this very job.
        if has_attempts_left:
            return outcomes.refusal(
                cause, "the task requested a retry with different arguments, which workflow steps don't support"
            )
        return outcomes.refusal(
            cause, f"{cause}; the job has no attempts left, so increase its `retry.max_attempts` to allow more retries"
        )

    def _is_same_job(self, first: Message, retry: Message) -> bool:
        if (first.queue, first.level or 0) != (retry.queue, retry.level or 0):
            return False
        if retry.headers["retries"] != first.headers["retries"] + 1:
            return False
        if _filled(first.headers_without(*RETRY_HEADERS)) != _filled(retry.headers_without(*RETRY_HEADERS)):
            return False

        # The task may have changed its arguments in place, so both are read anew.
        first_request, retry_request = self._request_for(first), self._request_for(retry)
        if _limits(first_request) != _limits(retry_request):
            return False
        return first.body == retry.body or _are_equal(first_request.message.payload, retry_request.message.payload)

    def _hand_over(self, message: Message, traceback: str = "") -> End:
        id = publishing.submit(self.client, message)
        # The cluster stores this exact reason with the code `handed_over`.
        return self._cancel_job(f"its retry is the job {id}")._replace(note=traceback)

    def _cancel_job(self, reason: str) -> End:
        """Cancels the job by requesting cancellation and then releasing the job.

        A worker has no way to report a job as cancelled directly.
        """
        self.client.transport.send("POST", f"jobs/{self.job.id}:cancel", encode({"reason": reason}))
        # With a delay, the worker does not take this for a task that it has interrupted.
        return End("release", {"delay": "0s"})


def _is_counted_in_chord(request: Any) -> bool:
    """Returns whether the result backend counts this task towards a chord, as Redis and django-celery-results do.

    Chords later in the task's chain are included, because a failure ends the whole chain.
    """
    canvas = request.message.payload[2] or {}
    chords = [canvas.get("chord"), *(later.get("options", {}).get("chord") for later in canvas.get("chain") or ())]

    backend = request.task.backend
    has_counter = type(backend).on_chord_part_return is not BaseBackend.on_chord_part_return
    counts = has_counter and getattr(backend, "implements_incr", True) and not getattr(backend, "reads_jobs", False)
    return any(chords) and counts


def _filled(headers: Json) -> Json:
    return {name: value for name, value in headers.items() if value}


def _limits(request: Any) -> tuple[Any, Any]:
    hard, soft = request.time_limits
    return hard or request.task.time_limit, soft or request.task.soft_time_limit


def _are_equal(one: Any, other: Any) -> bool:
    try:
        return bool(one == other)
    except Exception:  # noqa: BLE001 - pickled objects compare as they like
        return False


def _as_result(value: Any) -> Any:
    """Returns a small result as JSON, so that the job can show it even when another result backend is in use."""
    try:
        data = encode(value)
        return records.parse_json(data) if len(data) < STORED_BYTES_MAX else None
    except (TypeError, ValueError):
        return None
