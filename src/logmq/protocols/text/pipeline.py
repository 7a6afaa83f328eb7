"""The requests of a text client that overlap: PRODUCE, SEND and DONE.

Each goes to the broker without waiting for the one before. They are answered in order, as they are committed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from logmq.broker.producing.partitioner import Partitioner
from logmq.errors import LogMQError
from logmq.protocols.ingest import ClientOrigin, ProducedValues, produce_values, produce_values_nowait
from logmq.protocols.text import producing
from logmq.protocols.text.admission import Admission
from logmq.protocols.text.gathering import Gatherer
from logmq.protocols.text.output import TextOutput
from logmq.protocols.text.requests import (
    Done,
    ProduceMessages,
    Request,
    Send,
)

if TYPE_CHECKING:
    from logmq.protocols.text.working import Worker

_PARTITIONER = Partitioner()
"""Shared, so that clients that connect for a single SEND do not all choose the same partition."""


class Pipeline:
    """Starts the overlapping requests of one client, and writes their answers."""

    __slots__ = ("_admission", "_gatherer", "_is_closed", "_on_committed", "_origin", "_output", "in_flight")

    def __init__(
        self,
        origin: ClientOrigin,
        gatherer: Gatherer,
        admission: Admission,
        output: TextOutput,
        on_committed: Callable[[object], None],
    ) -> None:
        """`on_committed` is called when a request is done, and has to call `write_answers`."""
        self._origin = origin
        self._gatherer = gatherer
        self._admission = admission
        self._output = output
        self._on_committed = on_committed
        self._is_closed = False
        self.in_flight = producing.InFlight()

    def produce_nowait(self, request: ProduceMessages) -> bool:
        """Start to store a run of PRODUCE lines. Returns False, having done nothing, if that takes `produce`."""
        self._gatherer.flush()  # the client may have an earlier message there
        produced = produce_values_nowait(self._origin, request.partitions, request.payloads, request.size)
        if produced is None:
            return False
        self._track(request, produced)
        return True

    async def produce(self, request: ProduceMessages) -> None:
        """Start to store messages for a topic or a partition that this broker does not know yet."""
        produced = await produce_values(self._origin, request.partitions, request.payloads, request.size)
        if not self._is_closed:
            self._track(request, produced)

    def _track(self, request: ProduceMessages, produced: ProducedValues) -> None:
        """Count the messages of a request, and answer them once they are committed."""
        self._origin.broker.metrics.text[ProduceMessages.command].count += sum(map(len, request.payloads))
        if (bucket := self._origin.session.rates.produce) is not None:
            bucket.spend(request.size)

        pending = producing.PendingProduce(request, produced)
        self.in_flight.add(pending)
        if pending.future is None or pending.future.done():
            self.write_answers()
        else:
            pending.future.add_done_callback(self._on_committed)

    async def send(self, request: Send) -> None:
        """Start to store the message of a SEND, as soon as the client's quota allows."""
        self._origin.broker.metrics.text[Send.command].count += 1
        if (bucket := self._origin.session.rates.produce) is not None:
            await bucket.paid(lambda: self._is_closed)
            if self._is_closed:
                return

        self._gatherer.flush()  # the client may have an earlier message there
        try:
            pending = await producing.send(self._origin, _PARTITIONER, request)
        except LogMQError as error:
            self._refuse_in_turn(request, error)
            return
        self.in_flight.add(pending)
        pending.future.add_done_callback(self._on_committed)

    def finish_job(self, worker: Worker, request: Done) -> None:
        """Start to store the outcome of a job."""
        self._origin.broker.metrics.text[Done.command].count += 1
        try:
            pending = worker.done(request)
        except LogMQError as error:
            self._refuse_in_turn(request, error)
            return
        self.in_flight.add(pending)
        pending.future.add_done_callback(self._job_finished)

    def _job_finished(self, future: asyncio.Future[bytes]) -> None:
        if not future.cancelled():  # which happens only when the loop stops
            future.exception()  # asyncio would log it if the client has gone
            self._on_committed(future)

    def _refuse_in_turn(self, request: Request, error: LogMQError) -> None:
        self.in_flight.add(producing.Refused(request.command, error))
        self.write_answers()

    def write_answers(self) -> None:
        """Answer the requests that are done, up to the first one that is not."""
        for pending in self.in_flight.take_done():
            self._output.write(pending.answers())
            if pending.errors:
                self._admission.note_refusals(pending.command, pending.errors)

    def close(self) -> None:
        """Drop the answers, since the client is gone. What has been started is stored nevertheless."""
        self._is_closed = True
        self.in_flight.clear()
