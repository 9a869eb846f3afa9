"""Lets coroutines call the blocking client."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


async def in_thread(call: Callable[[], T]) -> T:
    """Runs `call` in a dedicated thread, because waiting for jobs could exhaust the event loop's thread pool."""
    future: Future[T] = Future()
    start_thread(future, call)
    return await asyncio.wrap_future(future)


def start_thread(future: Future[T], call: Callable[[], T]) -> None:
    thread = threading.Thread(target=contextvars.copy_context().run, args=(fulfil, future, call), daemon=True)
    try:
        thread.start()
    except RuntimeError as error:
        future.set_exception(error)


def fulfil(future: Future[T], call: Callable[[], T]) -> None:
    """Makes the call, unless the future is cancelled."""
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(call())
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            future.set_exception(error)
