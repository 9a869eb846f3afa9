"""Handles scheduled runs. These jobs don't come from beat, so the worker performs beat's publishing steps itself."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any

from celery import signals

from ..errors import RelaisError
from ..values import Json
from . import messages
from .client import Client, client_of
from .messages import Message

# A key under `celery` in the payload: the seconds after which a run expires.
EXPIRES_KEY = "expires_after"
BEAT_HEADER = "celery_beat_task"

log = logging.getLogger("relais_jobs")


def stored(client: Client) -> list[Json]:
    return list(client.transport.send("GET", "schedules")["schedules"])


def in_namespace(client: Client) -> list[Json]:
    return [schedule for schedule in stored(client) if client.owns(schedule["job"])]


def task_of(schedule: Json) -> str:
    job = schedule["job"]
    payload = job.get("payload") if isinstance(job.get("payload"), dict) else {}
    return str(messages.headers_of("", (job.get("requires") or {}).get("task") or "", payload)["task"])


def expiry_of(job: Json, payload: Json) -> str | None:
    """Returns the value of `request.expires`, from which applications derive a run's scheduled time."""
    seconds = payload.get("celery", {}).get(EXPIRES_KEY)
    if not (seconds and job.get("scheduled_at")):
        return None

    time = datetime.fromisoformat(job["scheduled_at"].replace("Z", "+00:00"))
    return (time + timedelta(seconds=seconds)).isoformat()


@contextlib.contextmanager
def without_publish_signals() -> Iterator[None]:
    """Mutes the publish signals while a schedule's message template is built, because no task is actually sent."""
    muted = (signals.before_task_publish, signals.after_task_publish, signals.task_sent)
    receivers = [list(signal.receivers) for signal in muted]
    for signal in muted:
        signal.receivers.clear()

    try:
        yield
    finally:
        for signal, earlier in zip(muted, receivers, strict=True):
            signal.receivers.extend(earlier)
            signal.sender_receivers_cache.clear()


def send_publish_signals(message: Message, body: Any) -> None:
    """Sends the publish signals, so that their receivers can add headers to the message."""
    details = {"sender": message.task, "body": body, "headers": message.headers}
    route = {"exchange": "", "routing_key": message.queue}
    properties = {**message.properties, "correlation_id": message.id}
    signals.before_task_publish.send(**details, **route, properties=properties, declare=[], retry_policy=None)
    signals.after_task_publish.send(**details, **route)


@signals.beat_init.connect  # type: ignore[untyped-decorator]
def warn_of_double_runs(sender: Any, **_: Any) -> None:
    sent_by_beat = {entry.task for entry in sender.scheduler.schedule.values()}
    try:
        schedules = in_namespace(client_of(sender.app))
    except RelaisError as error:
        log.warning("can't check whether the cluster also runs these entries: %s", error)
        return

    for schedule in schedules:
        if task_of(schedule) in sent_by_beat and not schedule["paused"]:
            log.warning(
                "%s will run twice because both beat and the cluster schedule it; stop `celery beat`, or run "
                "`relais schedules delete %s`",
                task_of(schedule),
                schedule["name"],
            )
