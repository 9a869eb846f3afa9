"""Stores data that isn't tied to a running task or is too large to fit in the task's job.

A *record* is a job that only holds data, so the journal, tokens and retention treat it like any other task in its
queue. Its data is readable immediately. Any Celery worker completes it as a no-op, which starts its retention period.
"""

from __future__ import annotations

import base64
import contextlib
import json
import zlib
from typing import Any, NoReturn

from kombu.exceptions import EncodeError

from ..errors import RelaisError, RequestRefused
from ..values import DEPTH_MAX, Json, check, duration, encode
from .client import NAMESPACE_LABEL, Client

RECORD_TASK = "celery.record"
# In base64, a part still fits into a payload.
PART_BYTES = 700 << 10
PARTS_MAX = 100
# A worker completes a record at once, so only a dead one keeps it for so many seconds.
END_WAIT = 10


def store(client: Client, queue: str, fields: Json) -> str:
    """Creates a record with these job fields, and returns its id."""
    job = {"kind": "external", "name": RECORD_TASK, "requires": {"task": RECORD_TASK}, "queue": queue, "payload": {}}
    labels = {**fields.get("labels", {}), NAMESPACE_LABEL: client.namespace}
    return client.submit(job | fields | {"labels": labels}).id


def delete(client: Client, id: str) -> None:
    """Deletes a record or a finished job."""
    try:
        client.job(id).cancel()
        # A cancel does not end a record that a worker holds, and only an ended job can be deleted.
        client.transport.send("GET", f"jobs/{id}?wait={duration(END_WAIT)}", wait=END_WAIT)
        client.transport.send("DELETE", f"jobs/{id}")
    except RequestRefused as refused:
        if refused.status != 404:
            raise


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON can't represent {name}")


def parse_json(data: str | bytes) -> Any:
    """Raises ValueError for JSON that Python emits but the cluster rejects: NaN, invalid Unicode and deep nesting."""
    text = data if isinstance(data, str) else data.decode()
    try:
        value = _decoder.decode(text)
        if text.count("[") + text.count("{") > DEPTH_MAX:
            check(value, "the value")
    except (TypeError, RecursionError) as error:
        raise ValueError(error) from None

    if "\\ud" in text:
        encode(value)
    return value


_decoder = json.JSONDecoder(parse_constant=_refuse_constant)


def pack(client: Client, queue: str, data: str | bytes, room: int) -> Json:
    """Returns JSON smaller than `room` bytes, from which `unpack` can recover the data."""
    compressed = zlib.compress(data.encode() if isinstance(data, str) else data)
    if len(compressed) * 4 // 3 < room - 100:
        return {"packed": base64.b64encode(compressed).decode()}

    if len(compressed) > PART_BYTES * PARTS_MAX:
        raise EncodeError(
            f"the value is {len(compressed) >> 20} MiB compressed, but the limit is {PART_BYTES * PARTS_MAX >> 20} "
            "MiB; store it elsewhere and pass a reference to it"
        )
    parts = [compressed[start : start + PART_BYTES] for start in range(0, len(compressed), PART_BYTES)]
    return {"parts": [store(client, queue, {"payload": {"part": base64.b64encode(part).decode()}}) for part in parts]}


def is_packed(fields: Json) -> bool:
    return "packed" in fields or "parts" in fields


def unpack(client: Client, fields: Json) -> bytes:
    if "packed" in fields:
        return zlib.decompress(base64.b64decode(fields["packed"]))

    try:
        parts = [client.job(id).info()["payload"]["part"] for id in fields["parts"]]
    except RequestRefused as refused:
        if refused.status != 404:
            raise
        raise RelaisError("part of a large argument or result was deleted; increase the queue's retention") from None
    return zlib.decompress(b"".join(map(base64.b64decode, parts)))


def discard(client: Client, id: str, fields: Json) -> None:
    """Deletes a superseded record and its parts. If that fails, retention deletes them later."""
    with contextlib.suppress(RelaisError):
        for own in (id, *fields.get("parts", ())):
            delete(client, own)
