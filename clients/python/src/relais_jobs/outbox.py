"""Stores a job in the application's own transaction, for the cluster to submit once that commits.

Only the cluster submits a row. If the library did so too, rows could overtake each other, and their rights would depend
on who came first.
"""

from __future__ import annotations

import re
from typing import Any

from .app import Call
from .errors import RelaisError
from .settings import has_test_node
from .submits import new_key, through_middleware
from .transport import HttpTransport
from .values import encode

TABLE = "relais_outbox"


class Row:
    """One job for an outbox table."""

    def __init__(self, call: Call[Any]) -> None:
        if not isinstance(call, Call):
            raise TypeError(f"{call!r} is not a single call; use task.bind(…), and start a chain from inside a task")
        self.app = call.task.app

        spec = call.task.spec(call.args, call.kwargs)
        spec.setdefault("idempotency_key", new_key())
        with through_middleware(self.app.middleware, spec):
            pass
        self.id: str = spec["idempotency_key"]
        if not re.fullmatch(r"[A-Za-z0-9._:/-]{1,200}", self.id):
            raise ValueError("in an outbox, `key` must be 1 to 200 characters from A-Z a-z 0-9 . _ : / -")
        self.job = encode(spec).decode()

    @property
    def is_in_test(self) -> bool:
        """No cluster reads the outbox of a test, so its jobs are only submitted on commit."""
        return has_test_node() or not isinstance(self.app.transport, HttpTransport)

    def submit_in_test(self) -> None:
        self.app.transport.send("POST", "jobs", self.job.encode())


def explain_missing_table(error: Exception, table: str) -> None:
    """Raises an error with the next step if an insert failed because the table doesn't exist."""
    if re.search(r"no such table|does not exist|doesn't exist", str(error)):
        raise RelaisError(
            f"the outbox table {table} doesn't exist; Relais creates it once a connection to this database has "
            f"outbox={table}"
        ) from error
