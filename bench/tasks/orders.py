"""A task with real arguments: it takes an order of five lines with unset defaults, and returns an invoice."""

import os
from datetime import UTC, datetime
from functools import cache
from itertools import count
from uuid import UUID, uuid4

from pydantic import BaseModel, Field

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)

_ORDERS_PER_BYTE = 10
"""Workers append a byte to a file for so many orders. That shows their progress without a request to the server."""

_numbers = count(1)


class Line(BaseModel):
    sku: str
    count: int = 1
    price: float
    note: str | None = None
    tags: list[str] = []


class Order(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    at: datetime
    lines: list[Line]


class Invoice(BaseModel):
    order: UUID
    total: float
    currency: str = "EUR"


def new_order(line_count: int = 5) -> Order:
    return Order(at=NOON, lines=[Line(sku=f"sku-{number}", price=9.5) for number in range(line_count)])


def invoice_for(order: Order) -> Invoice:
    return Invoice(order=order.id, total=sum(line.count * line.price for line in order.lines))


def bill(order: Order) -> Invoice:
    if next(_numbers) % _ORDERS_PER_BYTE == 0:
        os.write(_progress_file(), b".")
    return invoice_for(order)


async def async_bill(order: Order) -> Invoice:
    return bill(order)


def bill_json(order: str) -> str:
    """For the other libraries. Their serializers only have to pass on a string, which pydantic reads and writes."""
    return bill(Order.model_validate_json(order)).model_dump_json()


async def async_bill_json(order: str) -> str:
    return bill_json(order)


def billed_count() -> int:
    """About how many orders the workers in this working directory have billed."""
    return _ORDERS_PER_BYTE * os.fstat(_progress_file()).st_size


@cache
def _progress_file() -> int:
    return os.open("billed", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
