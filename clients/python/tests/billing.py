"""An app with middleware, typed arguments and named retries."""

from __future__ import annotations

import contextlib
import uuid
from decimal import Decimal

from relais_jobs import Middleware, Postpone, Relais, current_job

app = Relais()


class RequestIds(Middleware):
    @contextlib.contextmanager
    def submit(self, spec):
        spec["metadata"]["request"] = uuid.uuid4().hex
        yield


app.use(RequestIds())


@app.task
def price(net: Decimal, extra: Decimal = Decimal(0)) -> Decimal:
    if net < 0:
        raise ValueError("a negative price")
    return net + extra


@app.task
async def listed(prices: list[Decimal]) -> str:
    return " ".join(f"{price:.1f}" for price in prices)


@app.task(retry_on=ConnectionError, retries=2, retry_delay=0.01)
def charge(is_declined: bool):
    job = current_job()
    if job.attempt == 1:
        raise Postpone(0)
    raise (ValueError if is_declined else ConnectionError)(f"after {job.retries} retries")


@app.task
def impatient() -> Decimal:
    return price.submit(Decimal(1)).result(60)


@app.task(secrets={"DATABASE": "database"})
def table(name: str) -> str:
    return name
