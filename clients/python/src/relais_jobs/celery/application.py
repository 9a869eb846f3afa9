"""Adapts a Celery application to the `worker` and `apply` commands."""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import os
import socket
import sys
import time
from datetime import datetime, timedelta
from typing import Any

import celery
from celery import _state, platforms, signals
from celery.app import trace
from celery.app.utils import find_app
from celery.backends.rpc import RPCBackend
from celery.exceptions import SecurityError, SoftTimeLimitExceeded
from celery.utils.time import rate

from .. import execution
from ..application import Application
from ..current import CurrentJob
from ..errors import RelaisError
from ..execution import End
from ..loading import import_module
from ..values import Json
from ..worker_config import Config, usable_cores
from . import applying, beat, inspection, messages, routing, scheduled
from .backend import Backend
from .chords import CHORD_TASK
from .client import client_of
from .execution import Execution
from .history import history_of
from .records import RECORD_TASK
from .transport import Transport
from .unused_settings import unused_settings

OLDEST_VERSION = (5, 4)
SETTINGS = (
    'broker_transport = "relais_jobs.celery:Transport" and result_backend = "relais_jobs.celery:Backend" (in Django '
    "settings, these are usually CELERY_BROKER_TRANSPORT and CELERY_RESULT_BACKEND)"
)
CLUSTER_QUEUE = "default"

log = logging.getLogger("relais_jobs")


@dataclasses.dataclass(eq=False)
class Sender:
    """A stand-in for Celery's worker object, passed to signal handlers as `sender`."""

    app: Any
    hostname: str
    concurrency: int | None = None
    pool_cls: str = "prefork"

    @property
    def controller(self) -> Sender:
        return self


class CeleryApplication(Application):
    start_hook = "a worker_process_init signal handler"

    def __init__(self, place: str) -> None:
        self.celery = _load(place)
        client = client_of(self.celery)
        super().__init__(place, client)
        self.cluster = client
        self.sender = Sender(self.celery, f"celery@{socket.gethostname()}")

        self.name = inspection.name_of(self.celery) or place.partition(":")[0].partition(".")[0]
        self.lease_seconds = 0.0
        self.queues: list[str] = []
        # Whether nobody has chosen its queues.
        self.is_general = False
        # Celery's name of each task, by its name in the cluster.
        self.task_names: dict[str, str] = {}

    def configure(self, config: Config) -> Config:
        """Sends Celery's worker startup signals in their usual order. Signal handlers can still change settings."""
        conf = self.celery.conf
        conf.task_time_limit = config.time_limit or conf.task_time_limit
        conf.task_soft_time_limit = config.soft_time_limit or conf.task_soft_time_limit
        self.lease_seconds = config.lease
        if "@" in config.name:
            self.sender.hostname = inspection.hostname_of(config.name)
        self.sender.concurrency = config.concurrency or conf.worker_concurrency
        trace.setup_worker_optimizations(self.celery, self.sender.hostname)
        options = {"queues": config.queues, "concurrency": self.sender.concurrency}
        signals.celeryd_init.send(sender=self.sender.hostname, instance=self.sender, conf=conf, options=options)
        _check_pickle(conf.accept_content)

        signals.worker_init.send(sender=self.sender)
        _set_up_log(self.celery, config.log_level)
        signals.celeryd_after_setup.send(sender=self.sender.hostname, instance=self.sender, conf=conf)
        self._read_tasks()

        self.is_general = not (config.queues or config.excluded_queues)
        self.queues = self._queues_to_consume(config)
        concurrency = config.concurrency or conf.worker_concurrency
        labels = {
            inspection.APP_LABEL: inspection.name_of(self.celery) or "",
            inspection.CONCURRENCY_LABEL: str(concurrency or usable_cores()),
            inspection.STARTED_LABEL: str(int(time.time())),
        }
        kibibytes = conf.worker_max_memory_per_child
        return dataclasses.replace(
            config,
            queues=self.queues,
            labels=config.labels | {key: value for key, value in labels.items() if value},
            concurrency=concurrency,
            max_tasks=config.max_tasks or conf.worker_max_tasks_per_child,
            max_memory=config.max_memory or (kibibytes and int(kibibytes) << 10),
        )

    def _queues_to_consume(self, config: Config) -> list[str]:
        """As in Celery, a worker ignores queues that appear only in routes, unless it is told to consume them."""
        excluded = {routing.plain_name(queue) for queue in config.excluded_queues}
        chosen = map(routing.plain_name, config.queues or list(self.celery.amqp.queues.consume_from))
        queues = [queue for queue in dict.fromkeys(chosen) if queue not in excluded]
        if not queues:
            raise RelaisError("--exclude-queues leaves this worker with no queues; specify one with -Q")

        # Workflows and other clients use the cluster's default queue, which means nothing to the application.
        if not config.queues and CLUSTER_QUEUE not in (*queues, *excluded, *self._routed_queues()):
            self.optional_queue = CLUSTER_QUEUE
            queues.append(CLUSTER_QUEUE)
        return queues

    def _routed_queues(self) -> set[str]:
        """Returns the queues that tasks are routed to unless a call overrides the queue."""
        queues = set()
        for name, task in self.celery.tasks.items():
            # A router of the application may need the arguments of a call.
            with contextlib.suppress(Exception):
                options = {key: value for key, value in task._get_exec_options().items() if value is not None}
                queues.add(routing.plain_name(self.celery.amqp.router.route(options, name, (), {})["queue"].name))
        return queues

    def _read_tasks(self) -> None:
        own = {name: task for name, task in self.celery.tasks.items() if not routing.is_built_in(name)}
        if not own:
            raise RelaisError(f"{self.place} has no tasks; list their modules in `imports`, or use autodiscover_tasks")

        self.task_names = {routing.job_task(name): name for name in self.celery.tasks}
        self.functions = [*self.task_names, RECORD_TASK]
        if not self.celery.conf.worker_disable_rate_limits:
            rates = {routing.job_task(name): rate(task.rate_limit) for name, task in own.items()}
            self.rate_limits = {name: limit for name, limit in rates.items() if limit}
        # If this worker dies, nobody can tell a task that has only waited here from one that has begun.
        self.may_prefetch = not self.rate_limits and all(task.acks_late for task in own.values())

    def warnings(self) -> list[str]:
        unused = unused_settings(self.celery, is_backend=isinstance(self.celery.backend, Backend))
        warnings = [f"the setting {name} has no effect: {reason}" for name, reason in unused]

        if self.is_general and (others := sorted(self._routed_queues().difference(self.queues))):
            warnings.append(
                f"some tasks are routed to queues that this worker doesn't consume; make sure that a worker runs with "
                f"`-Q {','.join(others)}`"
            )
        return warnings

    def order_of(self, job: Json) -> Json:
        order = execution.order_of({**job, "payload": {}})
        if order["task"] == RECORD_TASK:
            return order

        payload = job["payload"] if isinstance(job["payload"], dict) else {"args": [job["payload"]]}
        order["secrets"] |= payload.pop("env", {})
        headers = messages.headers_of(job["id"], self.task_names[order["task"]], payload)
        history = history_of(job, order["retries"])
        headers["retries"] += history.retries
        headers["expires"] = scheduled.expiry_of(job, payload) or headers["expires"]
        is_scheduled = headers["id"] == job["id"] and scheduled.BEAT_HEADER in headers

        task = self.celery.tasks.get(headers["task"])
        time_limit, soft_time_limit = self._limits(task, headers)
        lease_end = datetime.fromisoformat(job["lease_expires_at"].replace("Z", "+00:00"))
        leased_at = lease_end - timedelta(seconds=self.lease_seconds)
        return order | {
            "payload": payload,
            "headers": headers,
            "mishap": history.mishap,
            "mishaps": history.mishaps,
            "is_redelivered": history.is_redelivered,
            "is_unpublished": is_scheduled and not (history.retries or history.mishap),
            "has_failed_before": any(ending["state"] == "failed" for ending in job.get("endings") or ()),
            "clock_offset": leased_at.timestamp() - time.monotonic(),
            "rated_as": routing.job_task(headers["task"]),
            "time_limit": time_limit,
            "metadata": order["metadata"] | {"soft_timeout": soft_time_limit or 0},
            "at_most_once": task is not None and not task.acks_late and task.name != CHORD_TASK,
            "reports_mishaps": True,
        }

    def _limits(self, task: Any, headers: Json) -> tuple[float | None, float | None]:
        conf = self.celery.conf
        hard, soft = headers["timelimit"] or (None, None)
        hard = hard or getattr(task, "time_limit", None) or conf.task_time_limit
        soft = soft or getattr(task, "soft_time_limit", None) or conf.task_soft_time_limit
        return hard and float(hard), soft and float(soft)

    def call(self, order: Json, job: CurrentJob) -> End:
        if job.task == RECORD_TASK:
            return End("complete", {})
        return Execution(self.celery, self.cluster, self.sender.hostname, order, job).run()

    def soft_timeout_error(self, seconds: float) -> Exception:
        error: Exception = SoftTimeLimitExceeded()
        return error

    def start_process(self) -> None:
        _state._set_task_join_will_block(True)
        self.celery.loader.init_worker_process()
        for name, task in self.celery.tasks.items():
            # Sentry and others replace this function in its module.
            task.__trace__ = trace.build_tracer(name, task, self.celery.loader, self.sender.hostname, app=self.celery)
        signals.worker_process_init.send(sender=None)

    def stop_process(self) -> None:
        signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)

    def worker_is_ready(self) -> None:
        self.celery.set_current()
        signals.worker_ready.send(sender=self.sender)

    def worker_is_stopping(self) -> None:
        signals.worker_shutting_down.send(sender=self.sender.hostname, sig="SIGTERM", how="Warm", exitcode=0)

    def worker_has_stopped(self) -> None:
        signals.worker_shutdown.send(sender=self.sender)

    def missing_schedules(self) -> str | None:
        declared = set(beat.tasks_of(self.celery))
        stored = scheduled.in_namespace(self.cluster) if declared else []
        if missing := declared - set(map(scheduled.task_of, stored)):
            return (
                f"the cluster has no schedule for {', '.join(sorted(missing))}; if you aren't running `celery beat`, "
                f"run `relais-jobs apply --celery {self.place}`"
            )
        return None

    def apply(self, project: str | None, *, dry_run: bool) -> list[str]:
        return applying.apply(self.celery, self.cluster, self.name, project, dry_run=dry_run)


def _load(place: str) -> Any:
    """Finds the application as `celery -A` does, and imports its tasks."""
    if celery.version_info[:2] < OLDEST_VERSION:
        raise RelaisError(f"Celery {celery.__version__} is too old; install 5.4 or later")

    module_name, _, name = place.partition(":")
    module = import_module(module_name if name else module_name.partition(".")[0])
    try:
        app = getattr(module, name) if name else find_app(module_name)
    except AttributeError as error:
        raise RelaisError(f"{error}; specify the Celery application as MODULE:APP, such as shop.celery:app") from None
    if not isinstance(app, celery.Celery):
        raise RelaisError(f"{place} has type {type(app).__name__}, but --celery requires a `Celery` instance")

    app.set_current()
    app.set_default()
    app.loader.init_worker()
    app.finalize()

    if not issubclass(app.connection_for_write().get_transport_cls(), Transport):
        raise RelaisError(
            f"{place} still sends its tasks to a broker; set {SETTINGS}, and remove broker_url if its scheme "
            "contains a `+`"
        )
    if isinstance(app.backend, RPCBackend):
        raise RelaisError(
            'the rpc:// result backend requires a broker; set result_backend = "relais_jobs.celery:Backend"'
        )
    return app


def _check_pickle(accepted: list[str]) -> None:
    if {"pickle", "application/x-python-serialize"}.intersection(accepted):
        try:
            platforms.check_privileges(accepted)
        except SecurityError:
            raise RelaisError(
                "this worker accepts pickle, so anyone who can send it a task could run code as root; run it as "
                "another user, or set C_FORCE_ROOT=1"
            ) from None


def _set_up_log(app: Any, level: str) -> None:
    app.log.setup(getattr(logging, level), colorize=False)
    # The job shows the success, and the end of its output has the traceback.
    trace.logger.setLevel(logging.WARNING)
    for handler in logging.getLogger().handlers:
        if getattr(handler, "stream", None) in (sys.stdout, sys.stderr):
            handler.addFilter(lambda record: record.name != trace.logger.name or not hasattr(record, "data"))
