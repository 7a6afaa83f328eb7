"""A topic of orders with a declared handler, which shares the workers' slots. A deployment adds a type of event."""

import asyncio
from collections.abc import Collection
from random import Random

from msgspec import Struct
from tests.simulation.parties import current_party
from tests.simulation.product.jobs.history import History, Order

import logmq

_TOPIC = "orders"
HANDLER_GROUP = "billing"


class Placed(Struct, tag=True):
    number: int


class Refunded(Struct, tag=True):
    number: int


class Orders:
    def __init__(self, history: History, random: Random) -> None:
        self._history = history
        self._random = random

    async def set_up(self, mq: logmq.AsyncClient) -> None:
        await mq.create_topic(_TOPIC, 1, {"retention.ms": "none"})
        await mq.convert_topic(_TOPIC)
        await mq.queue(HANDLER_GROUP, _TOPIC).create()
        await mq.queue(HANDLER_GROUP, _TOPIC).configure(
            max_attempts=1000, lock_time=self._history.settings.lock_s, max_backoff=4
        )

    def declare_handler(self, mq: logmq.AsyncClient, lacks: Collection[str], *, takes_lists: bool) -> None:
        history = self._history
        topic = mq.topic(_TOPIC, Placed if "new event type" in lacks else Placed | Refunded)
        durations_s = [*10 * [0, 0.002, 0.01], 0.3] if history.settings.auto_prefetch else [0, 0.01, 0.3]

        options = {"time_limit": 2 * history.settings.time_limit_s, "never_skip": history.settings.never_skip}
        if takes_lists:
            options |= {"batch_size": self._random.choice([3, 8, 100]), "batch_wait": self._random.choice([0, 0.2])}

        @topic.handler(HANDLER_GROUP, **options)
        async def bill(given) -> None:
            numbers = [event.number for event in (given if takes_lists else [given])]
            orders = [history.orders[number] for number in numbers]
            if numbers != sorted(numbers) or len(numbers) > options.get("batch_size", 1):
                history.errors.append(f"a handler with {options} has got the orders {numbers}")

            with history.occupying_slot("order", current_party().name) as handling:
                if takes_lists and self._random.random() < 0.2:
                    history.note(f"orders {numbers} snooze on {handling.subject}", about="events")
                    raise logmq.Snooze(0.05)
                if any(order.will_raise for order in orders):
                    for order in orders:
                        order.was_in_failed_call = True
                    if len(orders) == 1:
                        orders[0].will_raise = False
                        orders[0].has_raised = True
                    history.note(f"orders {numbers} raise on {handling.subject}", about="events")
                    raise RuntimeError("as planned")
                for order in orders:
                    order.handlings.append(handling)
                    order.batch_size = options.get("batch_size", 1)
                    order.attempt = logmq.current_job().attempt
                history.note(f"orders {numbers} start on {handling.subject}", about="events")
                await asyncio.sleep(self._random.choice(durations_s))

    async def send(self, mq: logmq.AsyncClient) -> None:
        history = self._history
        kind = self._random.choice([Placed, Placed, Refunded])
        order = Order(len(history.orders), self._random.choice("ab"), kind is Refunded, history.now_s())
        history.orders.append(order)
        await mq.topic(_TOPIC, Placed | Refunded).send(kind(order.number), key=order.key)
        history.note(f"order {order.number} is stored: {kind.__name__}, key {order.key}", about="events")

    async def send_burst(self, mq: logmq.AsyncClient) -> None:
        history, key = self._history, self._random.choice("ab")
        numbers = range(len(history.orders), len(history.orders) + 10)
        for number in numbers:
            will_raise = self._random.random() < 0.1
            history.orders.append(Order(number, key, False, history.now_s(), will_raise=will_raise, burst=numbers[0]))
        await mq.topic(_TOPIC, Placed | Refunded).send_many(map(Placed, numbers), key=key)
        history.note(f"orders {numbers[0]} to {numbers[-1]} are stored, key {key}", about="events")

    async def unfinished_count(self, mq: logmq.AsyncClient) -> int:
        queue = await mq.queue(HANDLER_GROUP, _TOPIC).info()
        return queue.ready + queue.delayed + queue.waiting + queue.running

    async def note_failures(self, mq: logmq.AsyncClient) -> None:
        for job in await mq.queue(HANDLER_GROUP, _TOPIC).list_jobs("failed"):
            offset = int(job.id.partition("-")[2])
            self._history.orders[offset].has_failed = True
