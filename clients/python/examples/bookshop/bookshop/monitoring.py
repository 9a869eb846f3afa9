"""Sets up OpenTelemetry. Traces are exported only if OTEL_EXPORTER_OTLP_ENDPOINT is set."""

import os
from collections.abc import Callable

from django.http import HttpRequest, HttpResponse
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

View = Callable[[HttpRequest], HttpResponse]


def start(service: str) -> None:
    if "OTEL_EXPORTER_OTLP_ENDPOINT" in os.environ:
        provider = TracerProvider(resource=Resource.create({"service.name": service}))
        provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
        trace.set_tracer_provider(provider)


def trace_requests(view: View) -> View:
    """Traces each request. Django creates this middleware once per web server process, and never in a worker."""
    start("web")
    tracer = trace.get_tracer(__name__)

    def traced(request: HttpRequest) -> HttpResponse:
        with tracer.start_as_current_span(f"{request.method} {request.path}", kind=trace.SpanKind.SERVER):
            return view(request)

    return traced
