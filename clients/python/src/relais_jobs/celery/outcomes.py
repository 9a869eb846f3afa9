"""Builds an attempt's final report for each way that a Celery task can finish."""

from __future__ import annotations

import traceback as tracebacks
from typing import Any

from celery import states

from ..errors import TRACEBACK_TITLE
from ..execution import End, failure
from ..retries import type_of
from ..values import duration
from .delivery import Delivery
from .history import RETRY_TYPE
from .task_states import PENDING, is_envelope


def succeeded(own: Delivery, value: Any) -> End:
    """Reports a success. `value` is used as the result if Relais is not the result backend."""
    return End("complete", {"result": own.result if own.status == states.SUCCESS else value})


def ignored(own: Delivery) -> End:
    """The task raised `Ignore`, so it keeps whatever state it last set."""
    if own.status in states.EXCEPTION_STATES:
        message = f"the task set its state to {own.status}"
        return failure("Ignore", message, retryable=False, result=own.result)
    return End("complete", {"result": own.result if own.status else {"celery": PENDING}})


def retried(cause: Exception, seconds: float, own: Delivery, traceback: str) -> End:
    stored = own.result if own.status == states.RETRY else None
    return failure(RETRY_TYPE, _text_of(cause), _note(traceback), delay=duration(seconds), result=stored)


def failed(error: BaseException, message: str | None, own: Delivery, traceback: str = "") -> End:
    """A job that wasn't sent by Celery follows its own retry policy."""
    stored = own.result if is_envelope(own.result) else None
    is_retryable = not own.is_from_celery and message is None
    return failure(type_of(error), message or _text_of(error), _note(traceback), retryable=is_retryable, result=stored)


def refusal(error: BaseException, message: str) -> End:
    """The worker can't process the job, and retrying won't help."""
    return failure(type_of(error), message, _note("".join(tracebacks.format_exception(error))), retryable=False)


def exited(error: BaseException) -> End:
    """Reports an exit, which the next attempt treats as a crash. For SystemExit, the message is the exit code."""
    note = _note("".join(tracebacks.format_exception(error)))
    if isinstance(error, SystemExit):
        return failure("SystemExit", str(error), note)
    return failure("ProcessDied", f"the task raised {type(error).__name__}", note)


def _text_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # noqa: BLE001 - this runs code of the task
        return "the exception's message can't be displayed"


def _note(traceback: str) -> str:
    return TRACEBACK_TITLE + traceback if traceback else ""
