"""Task argument and result types. Values are sent as JSON and restored from the tasks' type annotations."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from uuid import UUID

from pydantic import BaseModel, Field


class Card(Enum):
    """Test cards for a fictional bank."""

    GOOD = "good"
    BUSY = "busy"
    STOLEN = "stolen"


class Line(BaseModel):
    price: Decimal
    copies: int


class Basket(BaseModel):
    lines: list[Line] = Field(min_length=1)
    card: Card
    delivery: date
    language: str = "en"


@dataclass(frozen=True)
class Invoice:
    order_id: UUID
    total: Decimal
