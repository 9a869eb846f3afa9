"""Passes new jobs through the application's middleware and submits them to the cluster."""

from __future__ import annotations

import contextlib
import os
import re
import warnings
from collections.abc import Iterator, Sequence

from .errors import RelaisError, RequestRefused
from .middleware import Middleware
from .transport import HttpTransport, Transport
from .values import Json, encode

_JOB_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")


def new_key() -> str:
    return os.urandom(16).hex()


@contextlib.contextmanager
def through_middleware(middleware: Sequence[Middleware], spec: Json) -> Iterator[None]:
    spec["metadata"] = dict(spec.get("metadata") or {})
    with contextlib.ExitStack() as stack:
        for one in middleware:
            stack.enter_context(one.submit(spec))
        if not spec["metadata"]:
            del spec["metadata"]
        yield


def _adopt_metadata(transport: Transport, spec: Json, problem: Json) -> bool:
    """Copies the original job's metadata into `spec`, so that a new trace id doesn't break an idempotent resubmit.

    Returns whether `spec` was changed. The cluster still compares all other fields.
    """
    first = _JOB_ID.search(problem.get("detail", ""))
    if not first or not problem.get("type", "").endswith("key-reused"):
        return False

    try:
        if "array" in spec:
            job = transport.send("GET", f"jobs?group={first[0]}&limit=1&fields=metadata")["jobs"][0]
        else:
            job = transport.send("GET", f"jobs/{first[0]}")
    except (RequestRefused, IndexError):
        return False

    own = spec.pop("metadata", None)
    if job.get("metadata"):
        spec["metadata"] = job["metadata"]
    return bool(spec.get("metadata") != own)


def _id_in(answer: Json) -> str:
    if "problem" in answer:
        raise RequestRefused(answer["status"], answer["problem"])

    for warning in answer.get("warnings", []):
        warnings.warn(f"{warning['pointer']} {warning['detail']}", stacklevel=5)
    return str(answer.get("id") or answer["group"])


def _send(transport: Transport, spec: Json) -> Json:
    # A batch takes no array, and would let the job of another caller depend on a `ref`.
    may_share = spec.get("idempotency_key") and "array" not in spec and "ref" not in spec
    if may_share and isinstance(transport, HttpTransport):
        return transport.submit(encode(spec))

    answer: Json = transport.send("POST", "jobs", encode(spec))
    return answer


def submit_one(transport: Transport, middleware: Sequence[Middleware], spec: Json) -> str:
    """Submits a job or group, and returns its id."""
    spec.setdefault("idempotency_key", new_key())
    if not middleware:
        return _id_in(_send(transport, spec))

    with through_middleware(middleware, spec):
        try:
            return _id_in(_send(transport, spec))
        except RequestRefused as refused:
            if not _adopt_metadata(transport, spec, refused.problem):
                raise
        return _id_in(_send(transport, spec))
    raise RelaisError("the submission failed, but middleware suppressed the error")


def submit_all(transport: Transport, middleware: Sequence[Middleware], specs: list[Json]) -> list[str]:
    """Submits jobs that have idempotency keys in a single request, and returns their ids."""
    for spec in specs:
        with through_middleware(middleware, spec):
            pass

    def send(option: str) -> list[Json]:
        return list(transport.send("POST", f"jobs:batch?{option}=true", encode(specs))["results"])

    try:
        return [_id_in(result) for result in send("atomic")]
    except RequestRefused:
        # The refusal names only the first job, but a dry run names all.
        checked = zip(specs, send("dry_run"), strict=True) if middleware else ()
        adopted = [_adopt_metadata(transport, spec, result.get("problem", {})) for spec, result in checked]
        if not any(adopted):
            raise
    return [_id_in(result) for result in send("atomic")]
