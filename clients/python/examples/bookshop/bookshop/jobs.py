"""The app that workers run: `relais-jobs worker bookshop.jobs:app`."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.utils import translation

from relais_jobs import CurrentJob, Middleware, Relais
from relais_jobs.django import Django
from relais_jobs.opentelemetry import OpenTelemetry
from relais_jobs.sentry import Sentry

from . import monitoring

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "bookshop.settings")


class Language(Middleware):
    """Runs each task in the language that was active when it was submitted."""

    @contextmanager
    def submit(self, spec: dict[str, Any]) -> Iterator[None]:
        spec["metadata"]["language"] = translation.get_language()
        yield

    @contextmanager
    def run(self, job: CurrentJob) -> Iterator[None]:
        with translation.override(job.metadata.get("language", "en")):
            yield


app = Relais()
app.use(Django())
app.use(Sentry())
app.use(OpenTelemetry())
app.use(Language())


@app.on_process_start
def start_monitoring() -> None:
    monitoring.start("worker")
