"""Takes orders until there are enough. Every third one is rolled back, and every fifth loses a savepoint."""

import os
import sys

import sqlalchemy as sa
from sqlalchemy.orm import Session

from relais_jobs import Relais
from relais_jobs.sqlalchemy import submit_in_transaction

app = Relais(os.environ.get("RELAIS_ADDR"))
PLACE = sa.text("INSERT INTO orders DEFAULT VALUES RETURNING id")


@app.task
def charge(order: int) -> None: ...


def take_order(session):
    order = session.scalar(PLACE)
    submit_in_transaction(session, charge.bind(order))
    if order % 5 == 0:
        savepoint = session.begin_nested()
        submit_in_transaction(session, charge.bind(-order))
        savepoint.rollback()

    session.rollback() if order % 3 == 0 else session.commit()
    return order


if __name__ == "__main__":
    with Session(sa.create_engine("postgresql+psycopg://")) as session:
        while take_order(session) < int(sys.argv[1]):
            pass
