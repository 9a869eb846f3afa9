"""Reports task failures and traces to Sentry. Requires version 2 or 3 of the `sentry-sdk` package."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import sentry_sdk
from sentry_sdk.integrations.logging import EventHandler
from sentry_sdk.utils import event_from_exception

from .current import CurrentJob
from .errors import Postpone, SoftTimeout
from .middleware import Middleware
from .values import Json

# The key in a job's metadata for each header. OpenTelemetry has a `baggage` of its own there.
METADATA_KEYS = {"sentry-trace": "sentry-trace", "baggage": "sentry-baggage"}
OPERATION = "queue.process"

# The two versions start spans by different calls, and a type checker knows only the installed one.
_sdk: Any = sentry_sdk


class Sentry(Middleware):
    """Runs each attempt in its own scope within the caller's trace, and reports errors that fail a job permanently."""

    def __init__(self) -> None:
        # Unlike a handler, a filter does not get the records of the loggers below.
        logging.getLogger("relais_jobs").addFilter(_report_worker_error)

    @contextmanager
    def submit(self, spec: Json) -> Iterator[None]:
        if sentry_sdk.is_initialized():
            headers = {"sentry-trace": sentry_sdk.get_traceparent(), "baggage": sentry_sdk.get_baggage()}
            trace = {METADATA_KEYS[name]: value for name, value in headers.items() if value}
            spec["metadata"] = {**(spec.get("metadata") or {}), **trace}
        yield

    @contextmanager
    def run(self, job: CurrentJob) -> Iterator[None]:
        postponed = None
        with sentry_sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()
            scope.set_tags({"relais.task": job.task, "relais.job": job.id, "relais.queue": job.queue})
            scope.set_context("relais", {"attempt": job.attempt, "retries": job.retries})
            scope.add_event_processor(_without_own_variables)

            with _span_of(job):
                try:
                    yield
                except Postpone as error:
                    # Any exception that leaves the span marks it as failed.
                    postponed = error
                except BaseException as error:
                    if _is_worth_reporting(error, job):
                        _report(error)
                        if isinstance(error, SoftTimeout):
                            # The worker is about to replace this process.
                            sentry_sdk.flush()
                    raise

        if postponed:
            raise postponed

    def process_stopping(self) -> None:
        sentry_sdk.flush()


def _span_of(job: CurrentJob) -> Any:
    headers = {name: job.metadata[key] for name, key in METADATA_KEYS.items() if isinstance(job.metadata.get(key), str)}

    if _uses_transactions():
        return _sdk.start_transaction(_sdk.continue_trace(headers, op=OPERATION, name=job.task, source="task"))

    _sdk.traces.continue_trace(headers)
    return _sdk.traces.start_span(name=job.task, parent_span=None, attributes={"sentry.op": OPERATION})


def _uses_transactions() -> bool:
    """Version 3 of the SDK always streams individual spans. In version 2, streaming is optional."""
    return hasattr(_sdk, "start_transaction") and _sdk.get_client().options.get("trace_lifecycle") != "stream"


def _is_worth_reporting(error: BaseException, job: CurrentJob) -> bool:
    """A stopped task's exceptions don't affect its outcome. Timeouts are reported by the worker's main process."""
    return not job.cancelled and not job.will_retry(error)


def _report_worker_error(record: logging.LogRecord) -> bool:
    """Reports the timeouts and crashes that the worker's main process logs, unless Sentry already captures logs."""
    if record.levelno >= logging.ERROR and not _reports_logged_errors():
        EventHandler().handle(record)
    return True


def _reports_logged_errors() -> bool:
    integration = sentry_sdk.get_client().get_integration("logging")
    return any(getattr(integration, name, None) for name in ("_handler", "_event_handler"))


def _report(error: BaseException) -> None:
    # Version 2 heeds settings such as `include_local_variables` only if it is given them.
    settings: Json = {"client_options": _sdk.get_client().options} if sentry_sdk.VERSION.startswith("2.") else {}
    if sentry_sdk.is_initialized():
        event, hint = event_from_exception(error, mechanism={"type": "relais", "handled": False}, **settings)
        sentry_sdk.capture_event(event, hint)


def _without_own_variables(event: Any, hint: object) -> Any:
    """Sentry sends each frame's local variables, and this library's frames can contain the job's secrets."""
    for part in ("exception", "threads"):
        for value in event.get(part, {}).get("values", []):
            for frame in (value.get("stacktrace") or {}).get("frames", []):
                # The outermost frames of a task's process are those of `python -m`, in the module `__main__`.
                if "/relais_jobs/" in (frame.get("abs_path") or ""):
                    frame.pop("vars", None)
    return event
