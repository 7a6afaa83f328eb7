"""For screenshots: a broker that has seen an hour with a bad release, and goes on working.

It prints its address, and ends with its input.
"""

# ruff: noqa: D101, D103, T201

import logging
import select
import sys
import time
from random import Random

import logmq
import logmq.testing

RELEASES = {0: "v40", 14: "v41", 38: "v42", 50: "v43"}
PRICES = {"EUR": 1990}

logging.disable()
random = Random(1)
broker = logmq.testing.Broker(sync="always")
mq = logmq.Client(application="shop")


class CardDeclined(Exception):
    pass


class ChargeFailed(Exception):
    pass


def price(currency: str) -> int:
    return PRICES[currency]


@mq.task(name="shop.charge_card", retry_on=ChargeFailed, backoff=1800)
def charge_card(order: int, currency: str) -> int:
    if order % 97 == 0:
        raise CardDeclined("insufficient funds")
    try:
        return price(currency)
    except LookupError as error:
        raise ChargeFailed(order) from error


@mq.task(name="shop.send_receipt", max_attempts=1)
def send_receipt(order: int) -> None:
    if order % 389 == 0:
        raise TimeoutError("the mail server did not answer")


@mq.task(name="shop.ask_for_review", queue="emails")
def ask_for_review(order: int) -> None:
    pass


@mq.task(name="shop.close_books", cron="0 3 * * *")
def close_books() -> None:
    pass


def place(order: int, currency: str) -> None:
    mq.topic("orders", type=dict).send({"order": order, "status": "placed"})
    charge_card.enqueue(order, currency)
    send_receipt.enqueue(order)
    if order % 4 == 0:
        ask_for_review.using(delay=7 * 86_400).enqueue(order)


with broker, broker.attach(mq):
    order = 48_000
    for minute in range(58):
        started_s = time.monotonic()
        release = RELEASES[max(start for start in RELEASES if start <= minute)]
        for _ in range(random.randint(12, 20)):
            order += 1
            place(order, "CHF" if release == "v42" and random.random() < 0.7 else "EUR")
        mq.work(timeout=0, release=release)
        broker.move_time(60 - (time.monotonic() - started_s))
    print(broker.address, flush=True)

    while not select.select([sys.stdin], [], [], 0.2)[0]:
        mq.topic("page-views").send_many([b"GET /products/7 200"] * random.randint(40, 70))
        if random.random() < 0.06:
            order += 1
            place(order, "EUR")
            mq.work(timeout=0, release=release)
