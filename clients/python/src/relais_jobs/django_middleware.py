"""Manages Django's connections between tasks, as Django does between requests.

This module is outside `relais_jobs.django` because `Relais` installs the middleware, and that package depends on
`Relais`. It imports Django, so import it only once Django is known to be in use.
"""

from __future__ import annotations

import asyncio
import os
import threading
import warnings
import weakref
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context
from typing import Any, Protocol

from asgiref.sync import SyncToAsync
from django import db
from django.conf import settings
from django.core.cache import close_caches
from django.db.backends.signals import connection_created

from .current import CurrentJob
from .errors import Fail
from .middleware import Middleware


class Django(Middleware):
    """Sets up Django in workers and discovers its tasks. Also gives each task healthy database connections."""

    def __init__(self) -> None:
        self._is_in_worker = False
        self._coroutines = 0
        self._lock = threading.Lock()
        self._of_all_threads: weakref.WeakSet[Any] = weakref.WeakSet()

    def process_started(self) -> None:
        self._is_in_worker = True
        connection_created.connect(self._remember)
        for connection in db.connections.all(initialized_only=True):
            self._remember(connection)

    def run(self, job: CurrentJob) -> AbstractContextManager[None]:
        if not self._is_in_worker:
            # In a test, the task shares the connection and the transaction of its caller.
            return nullcontext()

        self._ask_for_health_checks()
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return self._around_function()
        return self._around_coroutine()

    def _remember(self, connection: Any, **_: object) -> None:
        with self._lock:
            self._of_all_threads.add(connection)

    def _ask_for_health_checks(self) -> None:
        """Flags each connection for a health check before its next query. Only the owning thread can run the check."""
        with self._lock:
            for connection in self._of_all_threads:
                if not connection.in_atomic_block:
                    connection.health_check_enabled = True
                    connection.health_check_done = False

    @contextmanager
    def _around_function(self) -> Iterator[None]:
        _close_old()
        try:
            yield
            _check_transactions()
        finally:
            _close_old()
            close_caches()

    @contextmanager
    def _around_coroutine(self) -> Iterator[None]:
        """Closes only broken connections while other coroutines are running, because they share the connections."""
        self._coroutines += 1
        try:
            yield
        finally:
            self._coroutines -= 1
            close = _close_broken if self._coroutines else _close_old
            # In the task's context, the worker would stop this call together with the task.
            Context().run(SyncToAsync.single_thread_executor.submit, close)


class App(Protocol):
    """The part of `Relais` that this module needs."""

    middleware: list[Middleware]


def adopt(app: App) -> None:
    """Adds the Django middleware if the app uses Django and doesn't have the middleware yet."""
    if has_settings() and not has_middleware(app):
        app.middleware.insert(0, Django())


def has_middleware(app: App) -> bool:
    return any(isinstance(middleware, Django) for middleware in app.middleware)


def has_settings() -> bool:
    return settings.configured or bool(os.environ.get("DJANGO_SETTINGS_MODULE"))


def _check_transactions() -> None:
    """Fails the task if it left a transaction open, because its writes are about to be rolled back."""
    for connection in db.connections.all(initialized_only=True):
        if connection.in_atomic_block:
            raise Fail(
                f"the task left a transaction open on database {connection.alias!r}, so the transaction was rolled back"
            )
        if connection.connection is not None and not connection.autocommit and connection.settings_dict["AUTOCOMMIT"]:
            warnings.warn(
                "the task left autocommit disabled; its uncommitted changes will be rolled back", stacklevel=1
            )


def _close_old() -> None:
    db.reset_queries()
    for connection in db.connections.all(initialized_only=True):
        # An error in closing must not fail a task whose work is committed.
        with suppress(db.Error):
            if connection.in_atomic_block:
                # A task was interrupted at the edge of `atomic`. Django would never connect this object again.
                del db.connections[connection.alias]
                connection.close()
            else:
                connection.close_if_unusable_or_obsolete()


def _close_broken() -> None:
    """Django doesn't run health checks on pooled connections."""
    for connection in db.connections.all(initialized_only=True):
        if connection.errors_occurred and not connection.in_atomic_block and not connection.is_usable():
            connection.close()
