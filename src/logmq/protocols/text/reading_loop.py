"""Runs the readings of one connection: writes what their steps return, and waits for what they need."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from logmq.errors import LogMQError
from logmq.protocols.text.output import OUTPUT_SIZE, TextOutput
from logmq.protocols.text.reading import ChunkCursor, Reading, ReadingStep
from logmq.security.access import Operation, ResourceType
from logmq.security.session import Session

BURST_STEP_COUNT = 32
"""Steps taken in one go before other clients get their turn."""


class ReadingLoop:
    """Answers one reading at a time: `burst` as far as possible without waiting, then `run` in a task.

    `is_half_closed` returns whether the client has closed its side and only reads. It is sent what there is, but new
    messages are not waited for: the caller cancels the task if it `waits` at that moment, and `run` goes on.
    """

    __slots__ = ("_cursor", "_is_half_closed", "_output", "_session", "waits")

    def __init__(
        self, cursor: ChunkCursor, session: Session, output: TextOutput, is_half_closed: Callable[[], bool]
    ) -> None:
        self._cursor = cursor
        self._session = session
        self._output = output
        self._is_half_closed = is_half_closed
        self.waits = False
        """Whether `run` is waiting for new messages."""

    def burst(self, reading: Reading) -> ReadingStep | None:
        """Take some steps. Returns what the next one needs; None to continue once the output has room."""
        size = 0
        bucket = self._session.rates.fetch
        if bucket is not None and bucket.delay() > 0:
            return None
        for _ in range(BURST_STEP_COUNT):
            progress = reading.step()
            if isinstance(progress, ReadingStep):
                return progress
            self._cursor.count_decoded()
            self._output.write(progress)
            size += len(progress)
            if bucket is not None:
                bucket.spend(len(progress))
            if reading.done:
                self._cursor.set_aside()
                return ReadingStep.DONE
            if self._output.full or size >= OUTPUT_SIZE or (bucket is not None and bucket.delay() > 0):
                break
        return None

    async def run(self, reading: Reading, need: ReadingStep | None) -> None:
        """Finish a reading, unless the connection is lost first. `need` is what `burst` has returned."""
        try:
            while need is not ReadingStep.DONE and self._output.is_open:
                self._output.flush()
                try:
                    await self._provide(reading, need)
                except LogMQError as error:
                    reading.fail(error)
                need = self.burst(reading)
        finally:
            self._cursor.set_aside()
            if not self._output.is_open:
                self._cursor.forget()

    async def _provide(self, reading: Reading, need: ReadingStep | None) -> None:
        """Wait for what the next step needs. Raises: LogMQError."""
        if need is None:
            if self._output.full:
                reading.pause()
            await self._output.drain()
            if self._session.rates.fetch is not None:
                await self._session.rates.fetch.paid(lambda: not self._output.is_open)
        elif need is ReadingStep.READ:
            reading.take(await self._cursor.read(reading.partition, reading.offset, reading.size))
        elif need is ReadingStep.CONFIRM:
            await self._cursor.confirm(reading.partition)
        elif need is ReadingStep.SYNC:
            await self._cursor.broker.sync_acknowledged([reading.partition])
        elif need is ReadingStep.UNPACK:
            await self._cursor.wait_to_unpack()
            await asyncio.to_thread(reading.unpack)
        else:
            await self._wait(reading)

    async def _wait(self, reading: Reading) -> None:
        """Wait for new messages, but not once the client has closed its side."""
        if self._is_half_closed():
            return
        self.waits = True
        try:
            await self._wait_for_messages(reading)
        except asyncio.CancelledError:
            if not self._is_half_closed():
                raise
        finally:
            self.waits = False

    async def _wait_for_messages(self, reading: Reading) -> None:
        """Wait until there are more messages. Raises: LogMQError, also if the client loses the right to read them."""
        access = self._session.access
        waiting = self._cursor.broker.records.wait_any({reading.partition: reading.offset}, None)
        if access.limited:
            await first_of(waiting, access.revoked(Operation.READ, ResourceType.TOPIC, reading.partition.topic))
        else:
            await waiting


async def first_of(*waiting: Coroutine[Any, Any, object]) -> None:
    """Return when the first of these does, and cancel the others. Raises what the first one raised."""
    tasks = [asyncio.ensure_future(each) for each in waiting]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
