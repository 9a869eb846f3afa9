"""Calls a task, and converts its return value or exception to the attempt's final report."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import traceback
from collections.abc import Iterator
from types import CoroutineType
from typing import Any, NamedTuple

from . import handover, pauses, retries
from .app import Relais
from .chains import read_input
from .current import CurrentJob, running
from .errors import TRACEBACK_TITLE, Cancelled, Fail, InvalidResult, Postpone, Retry
from .handover import Input
from .tasks import Task
from .threads import in_thread
from .transport import HttpTransport
from .values import Json, duration, encode, printable

RESULT_BYTES_MAX = 64 << 10
MESSAGE_CHARS_MAX = 1000
PROCESS_DIED = "ProcessDied"

log = logging.getLogger("relais_jobs.task")
log.addHandler(logging.NullHandler())


class End(NamedTuple):
    """The action and body of a lease's final report, plus text to append to the job's output."""

    action: str
    body: Json
    note: str = ""


RELEASE = End("release", {})


def order_of(job: Json) -> Json:
    """Extracts the information that a task process needs from a leased job."""
    payload: Json = job["payload"] if isinstance(job["payload"], dict) else {"args": [job["payload"]]}
    retry = job.get("retry") or {}
    if "failure" in payload and (ended := job.get("completes")):
        outcome = {"id": ended["id"], "state": ended["state"], "error": ended.get("error", "")}
        payload = {"args": [payload["failure"] | outcome]}
    return {
        "task": job["requires"]["task"],
        "args": [job["array"]["input"]] if payload.get("map") and job.get("array") else payload.get("args", []),
        "kwargs": payload.get("kwargs", {}),
        # A task that 0.9.0 queued has its secrets in the payload.
        "secrets": job.get("secrets") or payload.get("env", {}),
        "unknown": sorted(payload.keys() - {"args", "kwargs", "env", "map", "input"}),
        "input": payload.get("input"),
        "parents": [parent["id"] for parent in job.get("depends_on") or []] if "input" in payload else [],
        "queue": job.get("queue", "default"),
        "metadata": job.get("metadata") or {},
        "pause": pauses.of_lease(job),
        # A brief lease leaves out a count of 0.
        "retries": job.get("failures", 0),
        "non_retryable": retry.get("non_retryable") or [],
        "max_retries": retry.get("max_attempts", 1) - 1,
        "at_most_once": retry.get("on_lost") == "fail",
        "crashes": sum(map(_was_lost_in_crash, job.get("attempts") or ())),
        "id": job["id"],
        "attempt": job["attempt"],
        "fence": job["fence"],
        "checkpoint": job["checkpoint"],
    }


def _was_lost_in_crash(attempt: Json) -> bool:
    return bool(attempt.get("outcome") == "lost" and PROCESS_DIED in (attempt.get("error") or {}).get("message", ""))


def fails_for_good(order: Json, end: End) -> bool:
    """Returns whether a failed or timed-out attempt won't be retried. An action other than "fail" means a timeout."""
    if end.action != "fail":
        return not retries.follows(order, None)
    if end.body.get("lost"):
        return bool(order["at_most_once"])
    return not (end.body.get("retryable", True) and retries.follows(order, end.body["error"]["type"]))


def adopt_nodes(app: Relais, order: Json) -> None:
    if "nodes" in order and isinstance(app.transport, HttpTransport):
        app.transport.adopt_nodes(order["nodes"])


def soft_timeout(app: Relais, order: Json) -> float | None:
    """Returns the number of seconds until SoftTimeout is raised in the task."""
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
        if order.get("pause") and (early := _too_early(app, order)):
            return early

        with _attempt(app, job):
            task = _task_of(app, order, job)
            given = _input(app, order) if order["input"] is not None else None
            args, kwargs = _arguments(task, job, given)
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
        if order.get("pause") and (early := await in_thread(lambda: _too_early(app, order))):
            return early

        with _attempt(app, job):
            task = _task_of(app, order, job)
            given = await in_thread(lambda: _input(app, order)) if order["input"] is not None else None
            args, kwargs = _arguments(task, job, given)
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
    """Enters the middleware from index `depth`. Exceptions are logged where they occur, and can't be suppressed."""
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
        raise Fail('a task\'s payload must look like {"args": [1], "kwargs": {"to": "a"}}')
    if job.task not in app.tasks:
        raise LookupError(f"task {job.task} no longer exists in the updated code; restart the worker")

    task = app.tasks[job.task]
    job.retry_on = task.retry_on
    return task


def _too_early(app: Relais, order: Json) -> End | None:
    """Requeues a chained job if its `delay` hasn't elapsed. This skips middleware, because the task hasn't started."""
    seconds = pauses.time_left(app.transport, order["id"], order["pause"])
    return End("release", {"delay": duration(seconds)}) if seconds > 0 else None


def _input(app: Relais, order: Json) -> Input:
    return read_input(app.transport, app.tasks, order["input"], order["parents"])


def _arguments(task: Task[..., Any], job: CurrentJob, given: Input | None) -> tuple[list[Any], Json]:
    try:
        if given is None:
            return task.annotations.restore(job.args, job.kwargs)

        # None keeps the place of the input, and fits each annotation.
        args, kwargs = task.annotations.restore([None, *job.args], job.kwargs)
        job.args = [given.json, *job.args]
        args[0] = handover.argument(given, task.annotations.first_hint(job.args, job.kwargs))
        return args, kwargs
    except TypeError as error:
        raise Fail(str(error)) from None


def _storable(task: Task[..., Any], result: object, job: CurrentJob) -> Any:
    if job.has_seen_cancel:
        raise Cancelled
    if isinstance(result, CoroutineType):
        result.close()
        raise Fail(
            "the task returned a coroutine that was never awaited; await it, or if the task has a decorator, define "
            "the decorator's wrapper with `async def`"
        )

    try:
        json = task.annotations.dump_result(result)
        size = len(encode(json))
    except (TypeError, ValueError) as error:
        raise InvalidResult(str(error)) from None
    if size > RESULT_BYTES_MAX:
        raise InvalidResult(
            f"the result is {size} bytes, but the limit is 64 KiB; store it elsewhere and return a reference to it"
        )
    return json


def _log(error: BaseException, job: CurrentJob) -> None:
    was_stopped = isinstance(error, (Cancelled, asyncio.CancelledError)) and job.cancelled
    if was_stopped or isinstance(error, Postpone):
        return

    # The app may have switched off all loggers that it does not know.
    log.disabled = False
    if job.will_retry(error):
        log.warning("%s failed in job %s and will be retried", job.task, job.id, exc_info=error)
    elif job.cancelled:
        # The stop decides how the job ends, and the worker logs that.
        log.warning("%s failed in job %s while being stopped", job.task, job.id, exc_info=error)
    else:
        log.error("%s failed in job %s", job.task, job.id, exc_info=error)


def _raised(error: BaseException, job: CurrentJob) -> End:
    job.in_function = False
    if isinstance(error, Cancelled) and job.cancelled:
        return RELEASE
    if job.is_hit_by_other_stop(error):
        return RELEASE
    if isinstance(error, Postpone):
        return End("release", _delays(error))

    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - this runs code of the task, too
        message = "the exception's message can't be displayed"

    if isinstance(error, Retry) and job.retries >= job.max_retries:
        message += f"; no retries left (`retries` is {job.max_retries})"

    frames = error.__traceback__
    while frames and frames.tb_frame.f_code.co_filename in (__file__, contextlib.__file__):
        frames = frames.tb_next
    note = TRACEBACK_TITLE + "".join(traceback.format_exception(type(error), error, frames))

    more: Json = _delays(error) if isinstance(error, Retry) else {}
    return failure(retries.type_of(error), message, note, retryable=job.is_retryable(error), **more)


def _delays(error: Retry | Postpone) -> Json:
    delay = duration(error.after)
    return {"delay": delay, "pause_share": delay} if error.pause_share else {"delay": delay}
