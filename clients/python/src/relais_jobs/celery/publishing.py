"""Submits each message as a job exactly once, unless its task has already been revoked."""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import Iterator
from urllib.parse import quote

from celery import current_app
from kombu.compression import decompress
from kombu.serialization import loads
from kombu.utils.functional import LRUCache

from ..app import DEFAULT_NAMESPACE
from ..errors import RequestRefused
from ..submits import new_key
from ..values import encode
from . import delivery, messages, records, routing
from .client import NAMESPACE_LABEL, Client, label_filter
from .messages import ID_LABEL, Message
from .task_states import REVOCATION, WAITING, is_open, is_record, is_revocation, jobs_of

_JOB_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")

# The jobs of the last tasks that this process has sent. To wait for one of them needs no search.
recent_jobs = LRUCache(limit=10_000)
_captured: list[Message] | None = None


@contextlib.contextmanager
def capture() -> Iterator[list[Message]]:
    """Collects messages instead of submitting them."""
    global _captured
    _captured = []
    try:
        yield _captured
    finally:
        _captured = None


def publish(client: Client, message: Message) -> None:
    own = delivery.current
    if _captured is not None:
        _captured.append(message)
    elif own and own.is_retry(message) and own.retry is None:
        own.retry = message
    else:
        submit(client, message)


def submit(client: Client, message: Message) -> str:
    """Submits a message and returns the job id."""
    own = delivery.current
    if own and own.successes and message.headers.get("parent_id") == own.message.id:
        # As with Redis, the parent of a chord's body is the last task of its header.
        message.headers["parent_id"] = next(reversed(own.successes))

    job = messages.job_of(client, message, required_task(message))
    # A second attempt of this job must not send the next task of its chain again.
    sender = job["payload"]["celery"]["sender"] = own.job.id if own else new_key()
    if own and own.has_failed:
        # An error callback reads the failure, which is stored at the end of this attempt.
        job["depends_on"] = [*job.get("depends_on", []), {"id": own.job.id, "on": "finished"}]

    retries, replacements = message.headers.get("retries", 0), message.headers.get("replaced_task_nesting", 0)
    key = _key_of(client, message.id, retries, replacements)
    if own:
        key = new_key() if key in own.used_keys else key
        own.used_keys.add(key)

    try:
        id = client.submit(job | {"idempotency_key": key}).id
    except RequestRefused as refused:
        if not refused.problem.get("type", "").endswith("key-reused"):
            raise
        # Otherwise the application has used one id for two tasks, which Celery allows.
        id = _stands_for(client, refused, sender) or client.submit(job).id

    recent_jobs[client.namespace, message.id] = id
    return id


def required_task(message: Message) -> str:
    if not routing.is_built_in(message.task):
        return routing.job_task(message.task)

    compression = message.headers.get("compression")
    body = decompress(message.body, compression) if compression else message.body
    call = loads(body, message.content_type, message.content_encoding, accept=[message.content_type])
    own = delivery.current
    return routing.job_task(routing.first_own_task(call) or (own.job.task if own else message.task))


def _key_of(client: Client, task_id: str, retries: int, replacements: int) -> str:
    # The default namespace keeps the keys of version 0.8, so that its revocations still apply.
    scope = "celery" if client.namespace == DEFAULT_NAMESPACE else f"celery/{client.namespace}"
    return hashlib.blake2b(encode([scope, task_id, retries, replacements]), digest_size=16).hexdigest()


def _stands_for(client: Client, refused: RequestRefused, sender: str) -> str | None:
    """Returns the id of the job that holds the key, but only if it is a revocation or a duplicate of this message."""
    found = _JOB_ID.search(refused.problem.get("detail", ""))
    try:
        first = client.job(found[0]).info() if found else None
    except RequestRefused as unread:
        if unread.status not in (403, 404):
            raise
        return None

    if first and (is_revocation(first) or first["payload"].get("celery", {}).get("sender") == sender):
        return str(first["id"])
    return None


def is_revoked(client: Client, task_id: str) -> bool:
    return any(map(is_revocation, jobs_of(client, task_id)))


def revoke(client: Client, task_id: str, *, terminate: bool) -> None:
    """Prevents a task from starting, even if it hasn't been sent yet. `terminate` also stops a running task."""
    jobs = [job for job in jobs_of(client, task_id) if not is_record(job)]
    if not jobs:
        # The record takes the key that the task's job would need.
        _note_revocation(client, task_id, _default_queue(), _key_of(client, task_id, 0, 0))
        jobs = [job for job in jobs_of(client, task_id) if not is_record(job)]

    reason = encode({"reason": "revoked"})
    for job in filter(is_open, jobs):
        if terminate:
            client.job(job["id"]).cancel()
            continue

        # The task may start at any moment. The filter spares it then, and the record stops its retries.
        labels = {key: value for key, value in job["labels"].items() if key in (ID_LABEL, NAMESPACE_LABEL)}
        by_labels = "&".join(label_filter(key, value) for key, value in labels.items())
        chosen = by_labels if ID_LABEL in labels else f"search={job['id']}"
        task = quote(job["requires"]["task"], safe="")
        client.transport.send("POST", f"jobs:cancel?{chosen}&task={task}&state={WAITING}", reason)
        if is_open(client.job(job["id"]).info()):
            _note_revocation(client, task_id, job["queue"], new_key())
            return

    _tell_other_backend(task_id, has_ended=bool(jobs) and not any(map(is_open, jobs)))


def _default_queue() -> str:
    return routing.plain_name(current_app.conf.task_default_queue)


def _note_revocation(client: Client, task_id: str, queue: str, key: str) -> None:
    try:
        records.store(client, queue, {"labels": {ID_LABEL: task_id}, "metadata": REVOCATION, "idempotency_key": key})
    except RequestRefused as refused:
        if not refused.problem.get("type", "").endswith("key-reused"):
            raise


def _tell_other_backend(task_id: str, *, has_ended: bool) -> None:
    """Marks the task as revoked in a backend such as Redis. No worker will do so, since the job was cancelled."""
    backend = current_app.backend
    if not has_ended and not getattr(backend, "reads_jobs", False):
        backend.mark_as_revoked(task_id, "revoked")
