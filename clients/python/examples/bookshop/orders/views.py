"""Views for placing an order and checking the progress of its tasks."""

from uuid import UUID

from django.db import transaction
from django.forms import model_to_dict
from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.utils import translation
from django.views.decorators.http import require_POST
from pydantic import ValidationError

from relais_jobs import chain
from relais_jobs.django import enqueue_on_commit, on_commit

from . import tasks
from .models import Order
from .values import Basket

COPIES_IN_STOCK = 100


@require_POST
def place(request: HttpRequest) -> JsonResponse:
    try:
        basket = Basket.model_validate_json(request.body)
    except ValidationError as error:
        return JsonResponse({"error": str(error)}, status=400)

    with translation.override(basket.language), transaction.atomic():
        order = Order.objects.create()
        prices = [tasks.price.bind(line) for line in basket.lines]
        on_commit(chain(prices, tasks.bill.bind(order.id), tasks.charge.bind(basket.card)))
        on_commit(tasks.recommend.bind(order.id))
        enqueue_on_commit(tasks.confirm, order.id, basket.delivery)

        if any(line.copies > COPIES_IN_STOCK for line in basket.lines):
            # None of the tasks above is submitted.
            transaction.set_rollback(True)
            return JsonResponse({"error": "out of stock"}, status=409)

    return JsonResponse({"id": order.id}, status=201)


def show(request: HttpRequest, order_id: UUID) -> JsonResponse:
    order = get_object_or_404(Order, id=order_id)
    return JsonResponse(model_to_dict(order, exclude=["id"]))
