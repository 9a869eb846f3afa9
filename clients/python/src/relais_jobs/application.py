"""What the commands need to know of an application. Celery's subclass answers in its own way."""

from __future__ import annotations

from . import execution, schedules
from .app import Relais
from .current import CurrentJob
from .errors import SoftTimeout
from .execution import End
from .tasks import CoroutineTask
from .values import Json
from .worker_config import Config


class Application:
    # How its authors run code in each process for tasks.
    start_hook = "a function with @app.on_process_start"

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

    def configure(self, config: Config) -> Config:
        """Is called once in each import, before the processes for tasks start. Returns the worker's settings."""
        return config

    def warnings(self) -> list[str]:
        return []

    def order_of(self, job: Json) -> Json:
        return execution.order_of(job)

    def call(self, order: Json, job: CurrentJob) -> End:
        """Runs a plain function."""
        return execution.call(self.client, order, job)

    def soft_timeout_error(self, seconds: float) -> Exception:
        return SoftTimeout(f"not done within its soft_timeout of {seconds:g}s")

    def start_process(self) -> None:
        self.client.start_process()

    def stop_process(self) -> None:
        self.client.stop_process()

    def worker_is_ready(self) -> None:
        """Is called in a thread of the worker's main process."""

    def worker_is_stopping(self) -> None:
        """Is called in a thread of the worker's main process, while running tasks finish."""

    def worker_has_stopped(self) -> None:
        """Is called before the worker exits."""

    def missing_schedules(self) -> str | None:
        """Returns a warning if the cluster lacks some."""
        if names := schedules.missing(self.client):
            return f"the cluster lacks the schedules {', '.join(names)}; run `relais-jobs apply {self.place} --project NAME`"
        return None

    def apply(self, project: str | None, *, dry_run: bool) -> list[str]:
        assert project, "only a Celery application has a name of its own"
        return schedules.apply(self.client, project, dry_run)
