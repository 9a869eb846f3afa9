"""The interface between the commands and an application. A subclass implements it for Celery."""

from __future__ import annotations

import dataclasses

from . import execution, schedules, signatures
from .app import Relais
from .current import CurrentJob
from .errors import SoftTimeout
from .execution import End
from .tasks import CoroutineTask
from .values import Json
from .worker_config import Config


class Application:
    # How its authors run code in each process for tasks.
    start_hook = "an @app.on_process_start hook"

    def __init__(self, place: str, client: Relais) -> None:
        self.place = place
        self.client = client

        self.coroutines = [name for name, task in client.tasks.items() if isinstance(task, CoroutineTask)]
        self.functions = [name for name in client.tasks if name not in self.coroutines]
        # The starts a second that one worker may give a task.
        self.rate_limits: dict[str, float] = {}
        self.may_prefetch = True
        # A queue that the worker gives up if its token doesn't allow it.
        self.optional_queue: str | None = None
        # Whether the tasks chose the worker's queues. If its token doesn't allow them, the token's queues apply.
        self.has_implied_queues = False
        self.fingerprint = signatures.fingerprint(client)

    def configure(self, config: Config) -> Config:
        """Returns the worker's settings. Called once per import of the app, before the task processes start."""
        self.has_implied_queues = not config.queues
        declared = {task.queue for task in self.client.tasks.values()} | self.client.other_queues
        labels = config.labels | {signatures.LABEL: self.fingerprint}
        return dataclasses.replace(config, queues=config.queues or sorted(declared), labels=labels)

    def decline(self, order: Json) -> End | None:
        """Returns the end of a job that only a worker with other code can run."""
        return signatures.decline_if_unfit(self.client, order, self.fingerprint)

    def warnings(self) -> list[str]:
        return []

    def order_of(self, job: Json) -> Json:
        return execution.order_of(job)

    def call(self, order: Json, job: CurrentJob) -> End:
        """Runs a plain function."""
        return execution.call(self.client, order, job)

    def soft_timeout_error(self, seconds: float) -> Exception:
        return SoftTimeout(f"the task exceeded its soft_timeout of {seconds:g}s")

    def start_process(self) -> None:
        self.client.start_process()

    def stop_process(self) -> None:
        self.client.stop_process()

    def worker_is_ready(self) -> None:
        """Called on a background thread in the worker's main process, once the worker is ready."""

    def worker_is_stopping(self) -> None:
        """Called on a background thread in the worker's main process when the worker starts to shut down."""

    def worker_has_stopped(self) -> None:
        """Called before the worker exits."""

    def missing_schedules(self) -> str | None:
        """Returns a warning if any declared schedules are missing from the cluster."""
        if names := schedules.missing(self.client):
            return (
                f"these schedules are missing from the cluster: {', '.join(names)}; run "
                f"`relais-jobs apply {self.place} --project NAME`"
            )
        return None

    def apply(self, project: str | None, *, dry_run: bool) -> list[str]:
        assert project, "only Celery applications have a default project name"
        return schedules.apply(self.client, project, dry_run)
