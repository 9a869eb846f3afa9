"""Restricts the `relais_node` fixture's worker to the current test's Django databases.

The test describes its databases in an environment variable. Each worker process reads the variable when it imports this
library, before the project can open a connection.
"""

from __future__ import annotations

import importlib.util
import json
import os
import sys
from typing import Any

from .errors import Fail
from .values import Json

VARIABLE = "RELAIS_TEST_DATABASES"

_ADDRESS = ("ENGINE", "NAME", "USER", "PASSWORD", "HOST", "PORT")
# Django's name for a test database begins with this, unless the settings give another name.
_PREFIX = "test_"

_NO_TEST_DATABASE = (
    "this test has no test database for that alias; mark the test with django_db(transaction=True) and list the "
    "alias in `databases`, or call start_worker(…, test_databases=False) if the worker's settings are safe to use"
)
_IN_MEMORY = (
    'the test database is in memory, so only pytest can access it; set a file name in DATABASES, such as "TEST": '
    '{"NAME": "test.db"}'
)
_IN_TRANSACTION = (
    "the test runs in a transaction, so the worker can't see the test's rows and the worker's writes wouldn't be "
    "rolled back; mark the test with django_db(transaction=True)"
)


def loaded_settings() -> Any:
    """Returns Django's settings if this process has loaded them."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings if settings is not None and settings.configured else None


def describe() -> str:
    """Returns the value for the environment variable. Called in the test process."""
    if loaded_settings() is None:
        return "{}"

    from django.db import connections

    # A mirror has no test name of its own, but takes that of another alias.
    declared = {str(name) for one in connections.all() if (name := one.settings_dict["TEST"].get("NAME"))}
    return json.dumps({one.alias: _describe(one, declared) for one in connections.all()}, default=str)


def _describe(connection: Any, declared: set[str]) -> Json:
    address = {key: connection.settings_dict[key] for key in _ADDRESS}
    name = str(address["NAME"])
    is_sqlite = connection.vendor == "sqlite"
    if _is_in_memory(connection):
        return {"refusal": _IN_MEMORY}

    # For Oracle, Django changes the user instead of the name.
    is_certain = name in declared or "SAVED_USER" in connection.settings_dict
    has_prefix = name.startswith(_PREFIX) and not is_sqlite
    if not (is_certain or has_prefix) or not _is_open_to_test(connection):
        return {"refusal": _NO_TEST_DATABASE}
    if connection.in_atomic_block:
        return {"refusal": _IN_TRANSACTION}

    if is_sqlite and not name.startswith("file:"):
        address["NAME"] = os.path.abspath(name)
    return {"address": address, "is_certain": is_certain}


def _is_in_memory(connection: Any) -> bool:
    return bool(connection.vendor == "sqlite" and connection.is_in_memory_db())


def _is_open_to_test(connection: Any) -> bool:
    """Returns whether this test may use the database.

    An earlier test may have created the database, but this test only flushes the databases that it requested.
    """
    from django.core.exceptions import SynchronousOnlyOperation

    try:
        connection.cursor().close()
    except SynchronousOnlyOperation:
        # The test is a coroutine.
        return True
    except (RuntimeError, AssertionError):
        # These are the errors by which pytest-django and Django's test classes block a database.
        return False
    return True


def install() -> None:
    """Guards Django's database connections in the test fixture's worker. Does nothing in any other process."""
    if VARIABLE not in os.environ or importlib.util.find_spec("django") is None:
        return

    from django.db.backends.base.base import BaseDatabaseWrapper
    from django.db.utils import ConnectionHandler

    guard = _Guard(json.loads(os.environ[VARIABLE]))
    # Django has no hook that runs before a connection opens.
    handler: Any = ConnectionHandler
    wrapper: Any = BaseDatabaseWrapper
    configure = handler.configure_settings
    connect = wrapper.connect

    def configure_for_test(self: Any, databases: Any) -> Json:
        return guard.redirect(configure(self, databases))

    def connect_if_allowed(self: Any) -> None:
        guard.check(self)
        connect(self)

    handler.configure_settings = configure_for_test
    wrapper.connect = connect_if_allowed


class _Guard:
    def __init__(self, of_test: Json) -> None:
        self._of_test = of_test
        self._allowed: dict[str, Json] = {}

    def redirect(self, databases: Json) -> Json:
        for alias, own in databases.items():
            described = self._of_test.get(alias, {})
            address = described.get("address")
            # The name of a development database can have the prefix, too. Then no test has changed that name.
            if not address or not (described["is_certain"] or address["NAME"] != own["NAME"]):
                continue

            if address["ENGINE"] != own["ENGINE"]:
                own["OPTIONS"] = {}
            own.update(address)
            self._allowed[alias] = address
        return databases

    def check(self, connection: Any) -> None:
        address = {key: connection.settings_dict.get(key) for key in _ADDRESS}
        if address == self._allowed.get(connection.alias) or _is_in_memory(connection):
            return

        reason = self._of_test.get(connection.alias, {}).get("refusal", _NO_TEST_DATABASE)
        raise Fail(f"the test worker isn't allowed to use database {connection.alias!r}: {reason}")
