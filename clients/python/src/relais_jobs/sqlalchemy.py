"""SQLAlchemy integration: submits a task as part of a session's transaction."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import sqlalchemy as sa
from sqlalchemy.orm import Session, SessionTransaction, scoped_session

from . import outbox
from .app import Call

__all__ = ["submit_in_transaction"]

INFO_KEY = "relais_outbox"


@dataclass
class _Pending:
    """The jobs that a test submits once a transaction or savepoint has committed."""

    actions: list[Callable[[], None]] = field(default_factory=list)
    is_committed: bool = False


def submit_in_transaction(
    session: Session | scoped_session[Any], call: Call[Any], *, table: str = outbox.TABLE
) -> None:
    """Stores a call in the outbox. It becomes a job if, and only if, the session's transaction commits.

    With an `AsyncSession`, use `await session.run_sync(submit_in_transaction, call)`.
    """
    own = session() if isinstance(session, scoped_session) else session
    row = outbox.Row(call)
    connection = own.connection()
    if row.is_in_test:
        _pending_of(own).actions.append(row.submit_in_test)
        return

    schema, _, name = table.rpartition(".")
    rows = sa.table(name, sa.column("id"), sa.column("job"), schema=schema or None)
    try:
        connection.execute(rows.insert().values(id=row.id, job=row.job))
    except sa.exc.DBAPIError as error:
        outbox.explain_missing_table(error, table)
        raise


def _pending_of(session: Session) -> _Pending:
    innermost = session.get_nested_transaction() or session.get_transaction()
    pending: _Pending = session.info.setdefault(INFO_KEY, {}).setdefault(innermost, _Pending())
    return pending


@sa.event.listens_for(Session, "after_commit")
def _note_commit(session: Session) -> None:
    if session.info.get(INFO_KEY):
        _pending_of(session).is_committed = True


@sa.event.listens_for(Session, "after_transaction_end")
def _finish(session: Session, transaction: SessionTransaction) -> None:
    pending = session.info.get(INFO_KEY, {}).pop(transaction, None)
    if not (pending and pending.is_committed):
        return

    if transaction.nested:
        _pending_of(session).actions += pending.actions
    else:
        for action in pending.actions:
            action()
