"""Calls a task, and turns what it returns or raises into the end of its attempt."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import traceback
from collections.abc import Iterator
from types import CoroutineType
from typing import Any, NamedTuple

from .app import Relais
from .chains import read_input
from .current import CurrentJob, running
from .errors import TRACEBACK_TITLE, Cancelled, Fail, InvalidResult, Postpone, Retry
from .tasks import Task
from .threads import in_thread
from .values import Json, duration, encode, printable

RESULT_BYTES_MAX = 64 << 10
MESSAGE_CHARS_MAX = 1000

log = logging.getLogger("relais_jobs.task")
log.addHandler(logging.NullHandler())


class End(NamedTuple):
    """The action and the body of the last report about a lease, and a text for the end of the output."""

    action: str
    body: Json
    note: str = ""


RELEASE = End("release", {})


def order_of(job: Json) -> Json:
    """Returns what the process of a task needs to know of a leased job."""
    payload = job["payload"] if isinstance(job["payload"], dict) else {"args": [job["payload"]]}
    retry = job.get("retry") or {}
    return {
        "task": job["requires"]["task"],
        "args": [job["array"]["input"]] if payload.get("map") and job.get("array") else payload.get("args", []),
        "kwargs": payload.get("kwargs", {}),
        "secrets": payload.get("env", {}),
        "unknown": sorted(payload.keys() - {"args", "kwargs", "env", "map", "input"}),
        "input": payload.get("input"),
        "parents": [parent["id"] for parent in job.get("depends_on") or []] if "input" in payload else [],
        "queue": job.get("queue", "default"),
        "metadata": job.get("metadata") or {},
        "retries": _earlier_failures(job),
        "max_retries": retry.get("max_attempts", 1) - 1,
        "at_most_once": retry.get("on_lost") == "fail",
        "id": job["id"],
        "attempt": job["attempt"],
        "fence": job["fence"],
        "checkpoint": job["checkpoint"],
    }


def _earlier_failures(job: Json) -> int:
    """A retry by hand begins to count anew, as the cluster does."""
    if not job.get("attempts"):
        return 0

    failures = [attempt for attempt in job["attempts"] if attempt["outcome"] in ("failed", "timed_out")]
    if not failures or not job.get("endings"):
        return len(failures)

    last_end = max(ending["finished_at"] for ending in job["endings"])
    return sum(attempt["finished_at"] > last_end for attempt in failures)


def soft_timeout(app: Relais, order: Json) -> float | None:
    """Returns the seconds after which the task gets SoftTimeout."""
    own = order["metadata"].get("soft_timeout")
    if isinstance(own, (int, float)):
        return own if own > 0 else None

    task = app.tasks.get(order["task"])
    return task.soft_timeout if task else None


def failure(kind: str, message: str, note: str = "", **more: object) -> End:
    error = {"type": kind, "message": printable(message)[:MESSAGE_CHARS_MAX]}
    return End("fail", {"error": error, **more}, printable(note))


def call(app: Relais, order: Json, job: CurrentJob) -> End:
    token = running.set(job)
    try:
        with _attempt(app, job):
            task = _task_of(app, order, job)
            if order["input"] is not None:
                job.args = [read_input(app.transport, order["input"], order["parents"]), *job.args]

            args, kwargs = _arguments(task, job)
            try:
                job.in_function = True
                result = task.function(*args, **kwargs)
            finally:
                job.in_function = False
            stored = job.result = _storable(task, result, job)
        return End("complete", {"result": stored})
    except BaseException as error:  # noqa: BLE001 - whatever a task raises is its outcome
        return _raised(error, job)
    finally:
        running.reset(token)


async def call_coroutine(app: Relais, order: Json, job: CurrentJob) -> End:
    running.set(job)
    try:
        with _attempt(app, job):
            task = _task_of(app, order, job)
            if order["input"] is not None:
                first = await in_thread(lambda: read_input(app.transport, order["input"], order["parents"]))
                job.args = [first, *job.args]

            args, kwargs = _arguments(task, job)
            try:
                job.in_function = True
                result = await task.function(*args, **kwargs)
            finally:
                job.in_function = False
            stored = job.result = _storable(task, result, job)
        return End("complete", {"result": stored})
    except BaseException as error:  # noqa: BLE001 - whatever a task raises is its outcome
        return _raised(error, job)


@contextlib.contextmanager
def _attempt(app: Relais, job: CurrentJob, depth: int = 0) -> Iterator[None]:
    """Enters the middleware from `depth` on. An exception is logged where it arises, and passes all of them."""
    if depth == len(app.middleware):
        try:
            yield
        except BaseException as error:
            _log(error, job)
            raise
        return

    inner: BaseException | None = None
    try:
        with app.middleware[depth].run(job):
            try:
                with _attempt(app, job, depth + 1):
                    yield
            except BaseException as error:
                inner = error
                raise
    except BaseException as error:
        if error is not inner:
            _log(error, job)
        raise
    if inner is not None:
        raise inner


def _task_of(app: Relais, order: Json, job: CurrentJob) -> Task[..., Any]:
    if order["unknown"] or not isinstance(job.args, list) or not isinstance(job.kwargs, dict):
        raise Fail('the payload of a task must be like {"args": [1], "kwargs": {"to": "a"}}')
    if job.task not in app.tasks:
        raise LookupError(f"the code has changed, and no longer has the task {job.task}; restart the worker")

    task = app.tasks[job.task]
    job.retry_on = task.retry_on
    return task


def _arguments(task: Task[..., Any], job: CurrentJob) -> tuple[list[Any], Json]:
    try:
        return task.annotations.restore(job.args, job.kwargs)
    except TypeError as error:
        raise Fail(str(error)) from None


def _storable(task: Task[..., Any], result: object, job: CurrentJob) -> Any:
    if job.has_seen_cancel:
        raise Cancelled
    if isinstance(result, CoroutineType):
        result.close()
        raise Fail(
            "the task has returned a coroutine, which never ran; await it, or write its decorator with `async def`"
        )

    try:
        json = task.annotations.dump_result(result)
        size = len(encode(json))
    except (TypeError, ValueError) as error:
        raise InvalidResult(str(error)) from None
    if size > RESULT_BYTES_MAX:
        raise InvalidResult(
            f"the result has {size} bytes, but may have 64 KiB; store it elsewhere, and return its place"
        )
    return json


def _log(error: BaseException, job: CurrentJob) -> None:
    was_stopped = isinstance(error, (Cancelled, asyncio.CancelledError)) and job.cancelled
    if was_stopped or isinstance(error, Postpone):
        return

    # The app may have switched off all loggers that it does not know.
    log.disabled = False
    if job.will_retry(error):
        log.warning("%s has failed in job %s, and will be retried", job.task, job.id, exc_info=error)
    else:
        log.error("%s has failed in job %s", job.task, job.id, exc_info=error)


def _raised(error: BaseException, job: CurrentJob) -> End:
    job.in_function = False
    if isinstance(error, Cancelled) and job.cancelled:
        return RELEASE
    if isinstance(error, Postpone):
        return End("release", {"delay": duration(error.after)})

    kind = type(error)
    path = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.").replace("relais_jobs.errors.", "")
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - this runs code of the task, too
        message = "its message can't be shown"

    if isinstance(error, Retry) and not job.will_retry(error):
        message += f"; none of its {job.max_retries} `retries` is left"

    frames = error.__traceback__
    while frames and frames.tb_frame.f_code.co_filename in (__file__, contextlib.__file__):
        frames = frames.tb_next
    note = TRACEBACK_TITLE + "".join(traceback.format_exception(kind, error, frames))

    more: Json = {"delay": duration(error.after)} if isinstance(error, Retry) else {}
    return failure(
        re.sub(r"[^A-Za-z0-9_.-]", "_", path)[-64:], message, note, retryable=job.is_retryable(error), **more
    )
