"""Finds the application's settings that have no effect on Relais."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any

from celery.app import defaults

from . import broker_url
from .client import CLIENT_OPTIONS

NO_BROKER = "there is no broker; set the cluster's address with a relais:// URL, RELAIS_ADDR or `relais login`"
NO_EVENTS = "Celery events aren't supported; use the web UI or `relais events` to monitor tasks"
NO_POOL = "Relais uses its own process pool; see `relais-jobs worker --help`"
NO_CONTROL = "remote control isn't supported, except for `revoke` and the common inspect commands"
RETENTION = "results are kept for their queue's retention period; see `relais queues set NAME retention_age=…`"
PREFETCH = "the worker manages prefetching automatically"
OTHER_BACKENDS = ("cache", "cassandra", "database", "elasticsearch", "gcs", "mongodb", "redis", "s3")

# The first pattern that matches counts. None stands for a setting that works.
REASONS: dict[str, str | None] = {
    "broker_transport": None,
    "broker_transport_options": None,
    "broker_url": None,
    "broker_write_url": None,
    "broker_pool_limit": None,
    "broker_*": NO_BROKER,
    "task_publish_retry*": "set `retry_for` in broker_transport_options instead (default: 10 seconds)",
    "task_default_delivery_mode": "each task is stored on a majority of the nodes",
    "task_default_queue_type": NO_BROKER,
    "task_create_missing_queue_*": NO_BROKER,
    "task_queue_max_priority": "every queue supports priorities from 0 to 10",
    "task_send_sent_event": NO_EVENTS,
    "event_*": NO_EVENTS,
    "worker_send_task_events": NO_EVENTS,
    "control_*": NO_CONTROL,
    "worker_enable_remote_control": NO_CONTROL,
    "worker_state_db": "the cluster stores revocations",
    "worker_direct": "use --queue to give the worker its own queue",
    "worker_prefetch_*": PREFETCH,
    "worker_*_prefetch*": PREFETCH,
    "worker_eta_task_limit": "tasks with an ETA wait in the cluster, not in the worker",
    "worker_redirect_stdouts*": "anything that a task prints goes to its job's output",
    "worker_pool*": NO_POOL,
    "worker_autoscaler": NO_POOL,
    "worker_agent": NO_POOL,
    "worker_consumer": NO_POOL,
    "worker_timer*": NO_POOL,
    "worker_lost_wait": NO_POOL,
    "worker_proc_alive_timeout": NO_POOL,
    "worker_detect_quorum_queues": NO_BROKER,
    "worker_cancel_long_running_tasks_on_connection_loss": "tasks keep running until their leases end",
    "worker_*soft_shutdown*": "SIGTERM lets running tasks finish; a second SIGTERM stops them",
    "beat_schedule": None,
    "beat_scheduler": "`relais-jobs apply --celery` only reads beat_schedule; use `celery beat` for other entries",
    "beat_*": "the cluster runs the schedules",
}
# These count only if Relais is the backend.
RESULT_REASONS: dict[str, str | None] = {
    "result_expires": RETENTION,
    "result_failure_expires": RETENTION,
    "result_compression": "large results are always compressed",
    "result_backend_thread_safe": None,
    "result_backend_*": "requests to the cluster are retried for 10 seconds by default",
    "result_exchange*": NO_BROKER,
    "result_persistent": "each result is stored on a majority of the nodes",
    "result_chord_retry_interval": "chords are polled automatically, at increasing intervals",
    **{f"{store}_*": "Relais is the result backend" for store in OTHER_BACKENDS},
}


def unused_settings(app: Any, *, is_backend: bool) -> Iterator[tuple[str, str]]:
    """Yields each unused setting's name and the reason. Values are omitted because they may contain passwords."""
    reasons = REASONS | RESULT_REASONS if is_backend else REASONS
    for name, option in defaults.flatten(defaults.NAMESPACES):
        reason = next((reason for pattern, reason in reasons.items() if fnmatchcase(name, pattern)), None)
        if reason and app.conf.get(name, option.default) != option.default:
            yield name, reason

    url = broker_url.read(app.conf.broker_write_url)
    if url.scheme and url.scheme not in broker_url.SCHEMES:
        reason = (
            f"the URL's database number or virtual host is only used as a namespace (`{url.namespace}`); if another "
            "deployment uses the same namespace, choose a different one with relais://NODE/NAMESPACE"
        )
        yield "broker_url's host", reason
    for name in app.conf.broker_transport_options:
        if name not in (*CLIENT_OPTIONS, "zero_is_highest"):
            yield f"broker_transport_options[{name!r}]", NO_BROKER
    for part in ("worker", "consumer"):
        if app.steps[part]:
            yield f"steps[{part!r}]", "bootsteps aren't supported"
