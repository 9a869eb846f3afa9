"""Propagates OpenTelemetry traces from the caller to the task. Requires the `opentelemetry-api` package."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import context, propagate, trace
from opentelemetry.trace import SpanKind, StatusCode, TracerProvider

from .current import CurrentJob
from .errors import Postpone
from .middleware import Middleware
from .values import Json

FLUSH_MILLISECONDS = 2000


class OpenTelemetry(Middleware):
    """Creates a span for each submission, and a child span for each attempt. Uses the global provider by default."""

    def __init__(self, tracer_provider: TracerProvider | None = None) -> None:
        self._provider = tracer_provider
        self._tracer = trace.get_tracer("relais_jobs", tracer_provider=tracer_provider)

    @contextmanager
    def submit(self, spec: Json) -> Iterator[None]:
        name = f"submit {spec.get('name', 'job')}"
        attributes = _attributes("submit", "send", spec.get("queue", "default"))

        with self._tracer.start_as_current_span(name, kind=SpanKind.PRODUCER, attributes=attributes) as span:
            headers: dict[str, str] = {}
            propagate.inject(headers)
            spec["metadata"] = {**(spec.get("metadata") or {}), **headers}
            try:
                yield
            except Exception as error:
                span.set_attribute("error.type", type(error).__qualname__)
                raise

    @contextmanager
    def run(self, job: CurrentJob) -> Iterator[None]:
        attributes = _attributes("run", "process", job.queue)
        attributes["messaging.message.id"] = job.id
        attributes["relais.retries"] = job.retries

        with (
            _context_of(job),
            self._tracer.start_as_current_span(
                f"run {job.task}",
                kind=SpanKind.CONSUMER,
                attributes=attributes,
                # The SDK would take Postpone for an error, and SystemExit for a success.
                record_exception=False,
                set_status_on_exception=False,
            ) as span,
        ):
            try:
                yield
            except Postpone:
                span.add_event("postponed")
                raise
            except BaseException as error:
                span.set_status(StatusCode.ERROR, type(error).__name__)
                span.set_attribute("error.type", type(error).__qualname__)
                span.record_exception(error)
                raise

    def process_stopping(self) -> None:
        provider = self._provider or trace.get_tracer_provider()
        # Only the provider of the SDK holds spans back.
        if hasattr(provider, "force_flush"):
            provider.force_flush(FLUSH_MILLISECONDS)


@contextmanager
def _context_of(job: CurrentJob) -> Iterator[None]:
    """Activates the span and baggage that were current when the job was submitted."""
    # Metadata can have any JSON, but a propagator expects text.
    headers = {name: value for name, value in job.metadata.items() if isinstance(value, str)}
    token = context.attach(propagate.extract(headers, context.Context()))
    try:
        yield
    finally:
        context.detach(token)


def _attributes(name: str, operation: str, queue: str) -> Json:
    return {
        "messaging.system": "relais",
        "messaging.operation.name": name,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
    }
