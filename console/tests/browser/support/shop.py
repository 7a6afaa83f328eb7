"""For browser tests: an application with a worker, on the broker at the given address. Ends with its input."""

# ruff: noqa: D101, D103

import logging
import os
import sys
import threading

import pydantic

import logmq

logging.disable()
mq = logmq.Client(sys.argv[1], application="shop")


class Address(pydantic.BaseModel):
    city: str
    floor: int | None = None


@mq.task(name="shop.ship")
def ship(order: int, to: Address, token: pydantic.SecretStr) -> Address:
    assert (order, token.get_secret_value()) == (7, "hunter2")
    return to


@mq.task(name="shop.make_invoice", max_attempts=2, backoff=0.01)
def make_invoice(order: int) -> None:
    raise ValueError(f"order {order} has no VAT id")


@mq.task(name="shop.remind")
def remind(order: int) -> None:
    pass


@mq.task(name="shop.close_books", cron="0 3 29 2 *")
def close_books() -> str:
    return "closed"


def exit_with_input() -> None:
    sys.stdin.read()
    os._exit(0)


threading.Thread(target=exit_with_input, daemon=True).start()
mq.topic("orders").send(b"placed")
ship.enqueue(7, Address(city="Utrecht"), pydantic.SecretStr("hunter2"))
make_invoice.enqueue(7)
remind.using(delay=86_400).enqueue(7)
mq.work()
