"""The shop's database models."""

import uuid

from django.db import models


class Order(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    total = models.DecimalField(max_digits=10, decimal_places=2, null=True)
    payment = models.TextField(default="")
    confirmation = models.TextField(default="")
    recommendation = models.TextField(default="")
