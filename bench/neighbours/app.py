"""The healthy task and its troublesome neighbours. They note what happens in files that the measuring process reads."""

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import Literal

import logmq
from bench.tasks import work

APPLICATION = "platform"
HANDLER_GROUP = "billing"
PLACE_COUNT = 4
MEMBER_COUNT = 10
"""Of each tree that `fan_out` starts, including its root."""
HOUR_S = 3600
_PATIENCE_S = 600
_ENDPOINT_TIMEOUT_S = 2
_BOOKMARK_SIZE = 4000

type Note = Literal["sent", "started", "hung", "timed out", "killed", "paused"]


class Notes:
    """When things have happened. `time.monotonic` is the same in all processes of a Linux machine."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def add(self, note: Note, number: int = 0) -> None:
        line = f"{number} {time.monotonic()}\n"
        with (self._directory / note).open("a") as file:
            file.write(line)

    def count(self, note: Note) -> int:
        return len(self._lines(note))

    def first_times_s(self, note: Note) -> dict[int, float]:
        """When each number was first noted."""
        return {int(number): float(time_s) for number, time_s in map(str.split, reversed(self._lines(note)))}

    def _lines(self, note: Note) -> list[str]:
        path = self._directory / note
        return path.read_text().splitlines() if path.exists() else []


def _customer_of(call: logmq.TaskCall) -> int | str:
    return call.arguments["customer"]


SHARE = logmq.Limit("share", key=_customer_of, max_in_progress=PLACE_COUNT)


class App:
    """All tasks are in the same queue. Customers with trouble have names, and healthy customers have numbers."""

    def __init__(self, address: str, directory: Path) -> None:
        self.notes = notes = Notes(directory)
        self.mq = mq = logmq.Client(address, application=APPLICATION, timeout=_PATIENCE_S)
        self.events = mq.topic("events", type=int)

        @mq.task(name="healthy", limit=SHARE)
        async def healthy(customer: int) -> None:
            notes.add("started", customer)

        @mq.task(name="deliver", backoff=0.1, max_attempts=100)
        async def deliver(number: int, snoozes: bool) -> None:
            """Fail once, hang until the worker is killed, and from then on time out."""
            if logmq.current_job().attempt == 1:
                raise ConnectionError("the endpoint has refused the call")
            if number not in notes.first_times_s("hung"):
                notes.add("hung", number)
                await asyncio.sleep(HOUR_S)

            await asyncio.sleep(_ENDPOINT_TIMEOUT_S)
            notes.add("timed out", number)
            raise logmq.Snooze(0.1) if snoozes else TimeoutError("the endpoint hangs")

        @mq.task(name="export", limit=SHARE)
        async def export(customer: str) -> None:
            await asyncio.sleep(0.05)

        @mq.task(name="postpone", limit=SHARE)
        async def postpone(customer: str) -> None:
            """The job keeps its place, so that the customer's further jobs wait."""
            raise logmq.Snooze(HOUR_S)

        @mq.task(name="call_api", limit=SHARE)
        async def call_api(customer: str) -> None:
            notes.add("paused")
            raise logmq.Snooze(HOUR_S, whole_key=True)

        @mq.task(name="empty")
        async def empty() -> None:
            pass

        @mq.task(name="fan_out")
        async def fan_out() -> None:
            await mq.aenqueue_many(empty.using(dedup_id=str(number)).bind() for number in range(1, MEMBER_COUNT))

        @mq.task(name="save_bookmarks")
        async def save_bookmarks(count: int) -> None:
            for _ in range(count):
                await logmq.current_job().save_bookmark(os.urandom(_BOOKMARK_SIZE // 2).hex())

        @self.events.handler(group=HANDLER_GROUP, name="crash")
        async def crash(number: int) -> None:
            notes.add("killed")
            os.kill(os.getpid(), signal.SIGKILL)

        self.healthy = healthy
        self.deliver = deliver
        self.export = export
        self.postpone = postpone
        self.call_api = call_api
        self.empty = empty
        self.fan_out = fan_out
        self.save_bookmarks = save_bookmarks

    def queue(self, name: str = "default") -> logmq.Queue[bytes]:
        return self.mq.queue(APPLICATION, f"{APPLICATION}.queue.{name}")


def client() -> logmq.Client:
    """The factory for `logmq worker`."""
    return App(work.address(), Path.cwd()).mq
