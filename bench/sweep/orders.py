"""The inputs of the sweep: irregular orders. A new seed gives inputs that no code has been tuned to."""

import csv
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

from pydantic import BaseModel

type Order = dict[str, Any]

_WORDS = ("parcel", "Müller", "gift", "注文", 'a "quote"', "second floor", "42", "line\nbreak", "café")
_NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)


class LineModel(BaseModel):
    sku: int
    price: float
    gift: bool


class OrderModel(BaseModel):
    id: UUID
    customer: str
    placed: datetime
    note: str | None
    lines: list[LineModel]


def new_orders(count: int, seed: int) -> list[Order]:
    """Orders of about 100 to 700 bytes of JSON. Each customer has five on average."""
    random = Random(seed)
    customers = [f"{random.getrandbits(random.randrange(16, 96)):x}@example.com" for _ in range(count // 5 + 1)]
    return [
        {
            "id": str(UUID(int=random.getrandbits(128))),
            "customer": random.choice(customers),
            "placed": (_NEW_YEAR + timedelta(seconds=random.randrange(10**7))).isoformat(),
            "note": " ".join(random.choices(_WORDS, k=random.randrange(12))) or None,
            "lines": [_line(random) for _ in range(random.randrange(8))],
        }
        for _ in range(count)
    ]


def _line(random: Random) -> dict[str, Any]:
    return {"sku": random.getrandbits(30), "price": round(random.expovariate(0.02), 2), "gift": random.random() < 0.1}


def with_objects(order: Order) -> Order:
    """The order with a UUID and a datetime, which readers get as text."""
    return order | {"id": UUID(order["id"]), "placed": datetime.fromisoformat(order["placed"])}


def write_files(orders: list[Order], directory: Path) -> None:
    """Write orders.jsonl and orders.csv."""
    (directory / "orders.jsonl").write_text("".join(json.dumps(order) + "\n" for order in orders))
    with (directory / "orders.csv").open("w", newline="") as file:
        writer = csv.DictWriter(file, list(orders[0]))
        writer.writeheader()
        writer.writerows(orders)
