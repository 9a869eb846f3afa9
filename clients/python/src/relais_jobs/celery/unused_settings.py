"""Finds the settings of an application that have no effect on Relais."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any

from celery.app import defaults

from . import broker_url
from .client import CLIENT_OPTIONS

NO_BROKER = "there is no broker; a relais:// URL, RELAIS_ADDR or `relais login` names the cluster"
NO_EVENTS = "there are no events; the web page and `relais events` show the tasks"
NO_POOL = "each task has a process of its own; see `relais-jobs worker --help`"
NO_CONTROL = "there is no remote control, except for `revoke` and the usual inspections"
RETENTION = "results stay for the retention of their queue; see `relais queues set NAME retention_age=…`"
PREFETCH = "a worker takes only the tasks that it can start at once"
OTHER_BACKENDS = ("cache", "cassandra", "database", "elasticsearch", "gcs", "mongodb", "redis", "s3")

# The first pattern that matches counts. None stands for a setting that works.
REASONS: dict[str, str | None] = {
    "broker_transport": None,
    "broker_transport_options": None,
    "broker_url": None,
    "broker_write_url": None,
    "broker_pool_limit": None,
    "broker_*": NO_BROKER,
    "task_publish_retry*": "a submit is repeated for 10 seconds; `retry_for` in broker_transport_options changes that",
    "task_default_delivery_mode": "each task is stored on a majority of the nodes",
    "task_default_queue_type": NO_BROKER,
    "task_create_missing_queue_*": NO_BROKER,
    "task_queue_max_priority": "each queue has priorities from 0 to 10",
    "task_send_sent_event": NO_EVENTS,
    "event_*": NO_EVENTS,
    "worker_send_task_events": NO_EVENTS,
    "control_*": NO_CONTROL,
    "worker_enable_remote_control": NO_CONTROL,
    "worker_state_db": "the cluster keeps revocations",
    "worker_direct": "give the worker a queue of its own with --queue",
    "worker_prefetch_*": PREFETCH,
    "worker_*_prefetch*": PREFETCH,
    "worker_eta_task_limit": "tasks wait for their time in the cluster",
    "worker_redirect_stdouts*": "what a task prints is the output of its job",
    "worker_pool*": NO_POOL,
    "worker_autoscaler": NO_POOL,
    "worker_agent": NO_POOL,
    "worker_consumer": NO_POOL,
    "worker_timer*": NO_POOL,
    "worker_lost_wait": NO_POOL,
    "worker_proc_alive_timeout": NO_POOL,
    "worker_detect_quorum_queues": NO_BROKER,
    "worker_cancel_long_running_tasks_on_connection_loss": "a task is paused while its lease can't be renewed",
    "worker_*soft_shutdown*": "after SIGTERM, running tasks may finish; a second SIGTERM stops them",
    "beat_schedule": None,
    "beat_scheduler": "`relais-jobs apply --celery` reads only beat_schedule; keep `celery beat` for other entries",
    "beat_*": "the cluster runs the schedules",
}
# These count only if Relais is the backend.
RESULT_REASONS: dict[str, str | None] = {
    "result_expires": RETENTION,
    "result_failure_expires": RETENTION,
    "result_compression": "large results are always compressed",
    "result_backend_thread_safe": None,
    "result_backend_*": "requests to the cluster are repeated for 10 seconds",
    "result_exchange*": NO_BROKER,
    "result_persistent": "each result is stored on a majority of the nodes",
    "result_chord_retry_interval": "a chord looks more often while it is young",
    **{f"{store}_*": "Relais is the result backend" for store in OTHER_BACKENDS},
}


def unused_settings(app: Any, *, is_backend: bool) -> Iterator[tuple[str, str]]:
    """Yields the name of each such setting with the reason, but no value, since that may be a password."""
    reasons = REASONS | RESULT_REASONS if is_backend else REASONS
    for name, option in defaults.flatten(defaults.NAMESPACES):
        reason = next((reason for pattern, reason in reasons.items() if fnmatchcase(name, pattern)), None)
        if reason and app.conf.get(name, option.default) != option.default:
            yield name, reason

    url = broker_url.read(app.conf.broker_write_url)
    if url.scheme and url.scheme not in broker_url.SCHEMES:
        reason = (
            f"its database or virtual host only selects the namespace `{url.namespace}`; if another deployment has the "
            "same one, separate them with relais://NODE/NAMESPACE"
        )
        yield "broker_url's host", reason
    for name in app.conf.broker_transport_options:
        if name not in (*CLIENT_OPTIONS, "zero_is_highest"):
            yield f"broker_transport_options[{name!r}]", NO_BROKER
    for part in ("worker", "consumer"):
        if app.steps[part]:
            yield f"steps[{part!r}]", "the worker has no bootsteps"
