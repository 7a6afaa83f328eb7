"""A topic of events beside the tasks, read by a subscription, by long polls, and by a worker that speaks HTTP."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from itertools import count
from typing import Any

from tests.simulation.product.jobs.application import Application
from tests.simulation.product.jobs.history import Delivery, Event, History, LateReceipt
from tests.simulation.product.simulation import Simulation

import logmq

READERS = ("subscription", "long poll", "HTTP worker")
POLLER = "curl"
_TOPIC = "events"
_QUEUE = f"/groups/hooks/queues/{_TOPIC}"
_POLL_MS = 20_000


class Events:
    def __init__(self, simulation: Simulation, application: Application, history: History) -> None:
        self._simulation = simulation
        self._application = application
        self._history = history
        self._partition_count = min(2, history.settings.partition_count)

    async def start(self) -> list[asyncio.Task[None]]:
        """Returns the tasks of the readers, which never end."""
        settings = {"retention.ms": "none"}
        await self._application.web.mq.create_topic(_TOPIC, self._partition_count, settings)
        readers = [*map(self._poll, range(self._partition_count)), self._work_over_http()]
        party = self._application.process(POLLER).party
        return [*map(party.start, readers), asyncio.ensure_future(self._keep_subscribing())]

    async def send(self) -> None:
        key = str(self._simulation.random.randrange(4))
        receipt = await self._application.web.mq.topic(_TOPIC).send(b"event", key=key)
        self._history.events.append(Event(receipt.partition, receipt.offset, self._history.now_s()))
        self._history.note(f"event {receipt.partition}-{receipt.offset} is stored", about="events")

    def are_all_delivered(self) -> bool:
        delivered = {(one.reader, one.partition, one.offset) for one in self._history.deliveries}
        return all((reader, *event[:2]) in delivered for reader in READERS for event in self._history.events)

    def _note(self, reader: str, session: int, record: dict[str, Any], asked_s: float | None) -> None:
        place = record["partition"], record["offset"]
        self._history.deliveries.append(Delivery(reader, session, *place, asked_s, self._history.now_s()))
        self._history.note(f"{reader} {session} gets event {place[0]}-{place[1]}", about="events")

    async def _keep_subscribing(self) -> None:
        """One member of a group after another. Each is stopped or killed after some time."""
        random = self._simulation.random
        for session in count():
            party, mq, _ = self._application.process(f"subscriber-{session}")
            reading = party.start(self._subscribe(mq, session))
            await asyncio.wait([reading], timeout=random.uniform(5, 40))
            if reading.done():
                reading.result()
            if random.random() < 0.6:
                reading.cancel()
                await asyncio.wait([reading])
            self._simulation.network.kill(party)

    async def _subscribe(self, mq: Any, session: int) -> None:
        with suppress(logmq.TimedOut):  # weeks have passed during a request
            async with mq, mq.topic(_TOPIC).subscribe("readers") as records:
                async for record in records:
                    self._note("subscription", session, {"partition": record.partition, "offset": record.offset}, None)

    async def _poll(self, partition: int) -> None:
        offset = 0
        while True:
            asked_s = self._history.now_s()
            target = f"/topics/{_TOPIC}/records?partition={partition}&offset={offset}&timeout_ms={_POLL_MS}"
            for record in (await self._answer_of(self._simulation.http("GET", target))).get("records", ()):
                self._note("long poll", 0, record, asked_s)
                offset = record["offset"] + 1

    async def _work_over_http(self) -> None:
        """It lets some locks expire, and tries their receipts when it gets those jobs again."""
        http = self._simulation.http
        expired: dict[str, str] = {}
        while True:
            asked_s = self._history.now_s()
            taken = await self._answer_of(http("POST", f"{_QUEUE}/take?timeout_ms={_POLL_MS}&lock_ms=3000&count=10"))
            for job in taken.get("jobs", ()):
                self._note("HTTP worker", 0, job["record"], asked_s if job["attempt"] == 1 else None)
            for job in taken.get("jobs", ()):
                if job["id"] in expired:
                    await self._send_late(expired[job["id"]], asked_s)
                elif self._simulation.random.random() < 0.2:
                    expired[job["id"]] = job["receipt"]
                    continue
                await self._answer_of(http("POST", f"{_QUEUE}/done", {"receipt": job["receipt"]}))

    async def _send_late(self, receipt: str, taken_again_s: float) -> None:
        outcome = self._simulation.random.choice(["done", "retry", "reject", "extend"])
        with suppress(ConnectionError):
            status, _ = await self._simulation.http("POST", f"{_QUEUE}/{outcome}", {"receipt": receipt})
            self._history.late_receipts.append(LateReceipt(receipt, taken_again_s, self._history.now_s(), status))
            self._history.note(f"{outcome} with the old receipt {receipt} has the status {status}", about="events")

    async def _answer_of(self, request: Coroutine[Any, Any, Any]) -> dict[str, Any]:
        """Empty, and after a pause, if the request has failed."""
        with suppress(ConnectionError):
            status, answer = await request
            if status < 300:
                return answer or {}
            if status not in {409, 503}:
                self._history.errors.append(f"a request about events has the status {status}: {answer}")
        await asyncio.sleep(0.5)
        return {}
