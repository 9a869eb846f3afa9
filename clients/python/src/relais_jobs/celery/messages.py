"""Converts between Celery messages and the jobs that carry them.

With the JSON serializer, the payload contains `args` and `kwargs`, as for any task. Everything else is under `celery`.
"""

from __future__ import annotations

import json
import logging
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

from celery import current_app
from kombu.utils import json as kombu_json

from ..values import Json, encode, moment, printable
from . import records, routing
from .client import NAMESPACE_LABEL, Client

log = logging.getLogger("relais_jobs")

ID_LABEL = "celery_id"
GROUP_LABEL = "celery_group"
JSON_TYPE = "application/json"
BODY_BYTES_MAX = 900 << 10

# The worker decides whether a task runs again. Even after a lost worker there is another attempt, which tells Celery.
ATTEMPTS_MAX = 10_000
RETRY_POLICY = {"max_attempts": ATTEMPTS_MAX, "max_lost": 100, "initial_interval": "10ms", "backoff_coefficient": 1}

# The payload leaves out the headers that have these values.
USUAL_HEADERS: Json = {
    **dict.fromkeys(("shadow", "eta", "expires", "group", "group_index", "parent_id", "stamped_headers")),
    "lang": "py",
    "retries": 0,
    "timelimit": [None, None],
    "ignore_result": None,
    "replaced_task_nesting": 0,
    "stamps": {},
}
NO_CANVAS: Json = dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))
# Tracers write these anew into each message.
TRACE_HEADERS = ("sentry-", "baggage", "headers", "traceparent", "tracestate", "x-datadog-", "newrelic")


@dataclass
class Message:
    body: str | bytes
    content_type: str
    content_encoding: str
    headers: Json
    # Celery's name of the queue, and its level of priority.
    queue: str
    level: int | None
    # The priority of the job.
    priority: int = routing.USUAL_PRIORITY
    properties: Json = field(default_factory=dict)

    @property
    def id(self) -> str:
        return str(self.headers["id"])

    @property
    def task(self) -> str:
        return str(self.headers["task"])

    @property
    def eta(self) -> datetime | None:
        if not self.headers.get("eta"):
            return None

        eta = datetime.fromisoformat(self.headers["eta"].replace("Z", "+00:00"))
        if eta.tzinfo is None:
            eta = eta.replace(tzinfo=timezone.utc if current_app.conf.enable_utc else current_app.timezone)
        return eta

    def headers_without(self, *names: str) -> Json:
        kept = {name: value for name, value in self.headers.items() if name not in names}
        return {name: value for name, value in kept.items() if not name.startswith(TRACE_HEADERS)}


def job_of(client: Client, message: Message, task: str) -> Json:
    """Returns the job spec for a message. Only workers that have registered `task` can run it."""
    queue = routing.plain_name(message.queue)
    payload = _payload_of(client, message, queue)
    job: Json = {
        "kind": "external",
        "name": str(message.headers.get("shadow") or message.task)[:200],
        "requires": {"task": task},
        "queue": queue,
        "priority": message.priority,
        "retry": RETRY_POLICY,
        "payload": payload,
        "labels": {NAMESPACE_LABEL: client.namespace},
    }

    if "id" in message.headers:
        job["labels"][ID_LABEL] = message.id
        if group := message.headers.get("group"):
            job["labels"][GROUP_LABEL] = str(group)
    if (eta := message.eta) and eta > datetime.now(timezone.utc):
        job["run_at"] = moment(eta)
    # Retention keeps the jobs on which a waiting job depends.
    if parts := payload["celery"].get("parts"):
        job["depends_on"] = [{"id": id, "on": "finished"} for id in parts]
    return client.in_namespace(job)


def _payload_of(client: Client, message: Message, queue: str) -> Json:
    headers = {name: value for name, value in message.headers.items() if USUAL_HEADERS.get(name, ...) != value}
    for name in headers.keys() & {"argsrepr", "kwargsrepr"}:
        headers[name] = printable(str(headers[name]))

    own: Json = {"headers": _as_json(headers)}
    if message.queue != queue:
        own["queue"] = message.queue
    if message.level is not None:
        own["level"] = message.level
    if message.properties:
        own["properties"] = _storable_options(message)

    if call := _readable_call(message):
        args, kwargs, canvas = call
        if canvas != NO_CANVAS:
            own["canvas"] = canvas
        return {"args": args, "kwargs": kwargs, "celery": own}

    own |= {"content_type": message.content_type, "content_encoding": message.content_encoding}
    return {"celery": own | records.pack(client, queue, message.body, BODY_BYTES_MAX)}


def _storable_options(message: Message) -> Json:
    """Drops options that aren't JSON serializable. An error would break calls that earlier versions accepted."""
    stored: Json = {}
    for name, value in message.properties.items():
        try:
            stored |= _as_json({name: value})
        except (TypeError, ValueError) as error:
            log.warning("option %r won't be passed to task %s: %s", name, message.task, error)
    return stored


def _as_json(fields: Json) -> Any:
    """Applies kombu's encoding for types such as dates. Most messages have only plain values and skip this step."""
    if all(type(value) in (str, int, bool) for value in fields.values()):
        return fields
    return json.loads(kombu_json.dumps(fields))


def _readable_call(message: Message) -> Any:
    if message.content_type != JSON_TYPE or "compression" in message.headers or len(message.body) > BODY_BYTES_MAX:
        return None
    try:
        return records.parse_json(message.body)
    except ValueError:
        return None


def headers_of(job_id: str, task: str, payload: Json) -> Json:
    """Jobs created by schedules and workflows have no Celery task id, so the job id is used instead."""
    stored = payload.get("celery", {}).get("headers", {})
    return {**USUAL_HEADERS, "stamps": {}, "task": task, "id": job_id, "root_id": job_id, **stored}


def message_of(client: Client, headers: Json, queue: str, payload: Json) -> Message:
    own = payload.get("celery", {})
    if records.is_packed(own):
        body = records.unpack(client, own)
    else:
        body = encode([payload.get("args", []), payload.get("kwargs", {}), own.get("canvas", NO_CANVAS)])

    return Message(
        body,
        own.get("content_type", JSON_TYPE),
        own.get("content_encoding", "utf-8"),
        kombu_json.loads(encode(headers)),
        queue=own.get("queue", queue),
        level=own.get("level"),
        properties=kombu_json.loads(encode(own["properties"])) if "properties" in own else {},
    )
