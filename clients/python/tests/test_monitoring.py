"""What the middleware gives to the SDKs of Sentry and OpenTelemetry. Both keep it in memory here."""

import json
import logging
import os
import sys

import pytest
import sentry_sdk
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from relais_jobs import Postpone, Relais, current_job
from relais_jobs.opentelemetry import OpenTelemetry
from relais_jobs.sentry import Sentry
from relais_jobs.testing import local

PASSWORD = os.urandom(8).hex()

exporter = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))

app = Relais()
app.use(Sentry())
app.use(OpenTelemetry(provider))


@app.task(retries=2, secrets={"PASSWORD": "smtp"})
def fails(tag):
    sentry_sdk.set_tag(tag, "yes")
    raise KeyError(tag)


@app.task
def exits():
    sys.exit(3)


@app.task
def returns_too_much():
    return "x" * 100_000


@app.task
async def waits_and_submits():
    if current_job().attempt == 1:
        raise Postpone(0)
    await exits.asubmit()


@pytest.fixture(autouse=True)
def events():
    events = []

    class Memory(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                events.append(event)

    sentry_sdk.init(dsn="", transport=Memory(), spotlight=False, auto_enabling_integrations=False, traces_sample_rate=1)
    exporter.clear()
    with local(app, {"smtp": PASSWORD}):
        yield events
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


def test_sentry_gets_one_error_for_each_failed_job(events):
    jobs = [fails.submit("first"), exits.submit(), returns_too_much.submit()]

    assert [event["exception"]["values"][-1]["type"] for event in events] == ["KeyError", "SystemExit", "InvalidResult"]
    assert [event["tags"]["relais.job"] for event in events] == [job.id for job in jobs]
    assert ["first" in event["tags"] for event in events] == [True, False, False]
    assert PASSWORD not in json.dumps(events)


def test_an_error_of_the_worker_reaches_sentry_once(events):
    logging.getLogger("relais_jobs").warning("no node answers")
    logging.getLogger("relais_jobs").error("job %s has crashed", 7)
    assert [event["logentry"]["params"] for event in events] == [[7]]


def test_a_trace_goes_on_through_a_coroutine_that_postpones_itself(events):
    job = waits_and_submits.submit()

    [event] = events
    assert job.info()["metadata"]["sentry-trace"].startswith(event["contexts"]["trace"]["trace_id"])

    spans = exporter.get_finished_spans()
    assert len(spans) == 5
    assert len({span.context.trace_id for span in spans}) == 1
    assert [span.name for span in spans if not span.status.is_ok] == [f"run {exits.name}"]


def test_foreign_metadata_does_not_disturb_a_task(events):
    exits.options(metadata={"baggage": 7, "tracestate": [None]}).submit()
    assert [event["exception"]["values"][-1]["type"] for event in events] == ["SystemExit"]
