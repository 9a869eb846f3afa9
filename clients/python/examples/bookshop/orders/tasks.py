"""Background tasks for an order. Workers discover this module automatically because it is named `tasks`."""

import time
from datetime import date
from decimal import Decimal
from uuid import UUID

from bookshop.jobs import app
from django.tasks import task
from django.utils.formats import date_format

from relais_jobs import SoftTimeout, current_job
from relais_jobs.django import task_options

from .models import Order
from .values import Card, Invoice, Line


class CardRefused(Exception):
    """The bank declined the card, so retrying won't help."""


@app.task
def price(line: Line) -> Decimal:
    return line.price * line.copies


@app.task
def bill(amounts: list[Decimal], order_id: UUID) -> Invoice:
    invoice = Invoice(order_id, sum(amounts, Decimal(0)))
    Order.objects.filter(id=order_id).update(total=invoice.total)
    return invoice


@app.task(retries=5, retry_on=(ConnectionError,), retry_delay=0.1, retry_backoff=3, retry_max_delay="1m")
def charge(invoice: Invoice, card: Card) -> None:
    retries = current_job().retries
    if card is Card.STOLEN:
        raise CardRefused(f"the bank declined the payment of {invoice.total}")
    if card is Card.BUSY and retries < 2:
        raise ConnectionError("the bank isn't responding")

    Order.objects.filter(id=invoice.order_id).update(payment=f"paid after {retries} retries")


@task
@task_options(retries=3, timeout="2m")
def confirm(order_id: UUID, delivery: date) -> None:
    Order.objects.filter(id=order_id).update(confirmation=date_format(delivery))


@app.task(soft_timeout=1, timeout="2m")
def recommend(order_id: UUID) -> None:
    try:
        # This stands for a search that takes too long.
        time.sleep(600)
        book = "a rare find"
    except SoftTimeout:
        book = "the bestseller"

    Order.objects.filter(id=order_id).update(recommendation=book)


@app.task(schedule="30 2 * * *", queue="reports")
async def count_unpaid() -> int:
    return await Order.objects.filter(payment="").acount()
