"""A text client's connection: decides when each request may run, and when the transport is read.

    chunk --> parser --> requests, one by one --> broker --> answers, in the order of the requests

Appends overlap: runs of PRODUCE lines go to the broker back to back and are answered as they are committed. A chunk
that is a single PRODUCE line is gathered with those of other clients (gathering.py) if the connection is idle. Any
other request waits until all appends before it are answered, so that a client reads what it has written, and blocks
the requests after it until it is answered itself. The exceptions are SEND, which overlaps like PRODUCE, and DONE, which
overlaps with earlier DONE lines. Single DONE and TAKE lines are gathered, too (job_gathering.py).

While requests are blocked (by a task, a full queue, or a client that does not read its answers), the transport is not
read. So one chunk, one message and the queue bound what is kept for a client. During a TAKE it is read a little
further, to notice when the client goes away.

pipeline.py carries out the requests that overlap, and admission.py checks and refuses requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from enum import Enum
from math import inf
from typing import TYPE_CHECKING, Any

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import (
    COMMAND_LINE_SIZE_MAX,
    KIB,
    LOGIN_ATTEMPTS_MAX,
    LOGIN_TIME_MAX_S,
    READ_SIZE,
)
from logmq.protocols.client_identity import client_name, session_of
from logmq.protocols.connection import ClientConnection, Overdue
from logmq.protocols.ingest import ClientOrigin
from logmq.protocols.text import producing
from logmq.protocols.text.accounts import BEFORE_LOGIN
from logmq.protocols.text.admission import Admission
from logmq.protocols.text.answers import BYE, UNEXPECTED, error_line
from logmq.protocols.text.auditing import audit_done
from logmq.protocols.text.commands import check_rights
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.errors import IdleTooLong, LoginTooSlow, ProtocolMismatch, RequestTooSlow
from logmq.protocols.text.gathering import Gatherer
from logmq.protocols.text.handlers import AWAITED, IMMEDIATE
from logmq.protocols.text.output import TextOutput
from logmq.protocols.text.parser import Parser
from logmq.protocols.text.pipeline import Pipeline
from logmq.protocols.text.preparing import prepare
from logmq.protocols.text.reading import ChunkCursor, ConsumeRun, MessageReading, Reading, ReadingStep, resolve
from logmq.protocols.text.reading_loop import ReadingLoop
from logmq.protocols.text.requests import (
    Authenticate,
    Blank,
    Consume,
    ConsumeEdge,
    ConsumeMany,
    Done,
    Edge,
    Follow,
    Invalid,
    ProduceMessages,
    Quit,
    Request,
    Send,
    Take,
)
from logmq.runtime.clock import Clock
from logmq.runtime.transit import Upload
from logmq.security.access import Access
from logmq.security.security import Security
from logmq.security.session import Session

if TYPE_CHECKING:
    from logmq.protocols.text.job_gathering import JobGatherer
    from logmq.protocols.text.working import Worker

_log = logger(__name__)

TURN_REQUEST_COUNT = 256
"""Requests processed in one go, or fewer if their answers fill a read, before other clients get their turn: a chunk can
hold a hundred thousand."""

_UPLOAD_RATE_MIN = 64 * KIB
"""Each time this many bytes of an unfinished message have arrived, its deadline moves by a second."""

_READ_AHEAD_SIZE = 64 * KIB
"""Bytes that a client may send after a TAKE before the transport is no longer read."""


class _Ending(Enum):
    NOT = "not"
    """The connection is in use."""
    EOF = "eof"
    """The client will send no more: answer everything that it has sent, then close."""
    CLOSE = "close"
    """Finish the requests in progress, take no others, then close."""


_IN_USE = _Ending.NOT
"""A module constant, because looking up a member of an enumeration takes longer than comparing it."""


class TextConnection(ClientConnection, asyncio.Protocol):
    """Processes a client's requests and answers them, both in order."""

    __slots__ = (
        "_admission", "_begun_count", "_broker", "_clock", "_config", "_context", "_cursor", "_discards_until",
        "_ending", "_failed_logins", "_following", "_gatherer", "_held", "_in_flight", "_jobs", "_output", "_parser",
        "_pipeline", "_prepared", "_reading_loop", "_security", "_session", "_taking", "_task", "_upload", "_worker",
    )  # fmt: skip

    _session: Session
    _context: TextContext
    _admission: Admission
    _parser: Parser
    _pipeline: Pipeline
    _in_flight: producing.InFlight
    _reading_loop: ReadingLoop
    """These are set by `connection_made`."""
    _jobs: JobGatherer
    """Set together with `_worker`."""

    def __init__(
        self,
        broker: BrokerCore,
        config: Config,
        security: Security,
        *,
        loop: asyncio.AbstractEventLoop,
        clock: Clock,
        on_lost: Callable[[TextConnection], None] = lambda _: None,
        gatherer: Gatherer | None = None,
    ) -> None:
        super().__init__(config, loop, clock.monotonic, on_lost, broker.transit)
        self._upload = Upload(broker.transit.uploads, self._process_requests)
        self._broker = broker
        self._security = security
        self._gatherer = gatherer or Gatherer(broker, loop, clock)
        self._config = config
        self._clock = clock
        self._failed_logins = 0
        self._begun_count = -1
        """The parser's count of unfinished requests when the deadlines were last checked."""
        self._output = TextOutput()
        self._cursor = ChunkCursor(broker)
        self._ending = _IN_USE
        self._discards_until = -inf
        """After a request that ends the connection, the time until which the client may go on sending its message."""
        self._held: Request | None = None
        """The next request, which has to wait."""
        self._prepared: Request | None = None
        """The request for which `prepare` has been called."""
        self._task: asyncio.Task[None] | None = None
        """Blocks the requests: one that cannot be answered at once, or a pause for other clients."""
        self._following: MessageReading | None = None
        """What the task answers, if it is a FOLLOW."""
        self._worker: Worker | None = None
        self._taking: Worker | None = None
        """The worker, while the task answers its TAKE or its gathered chunk."""

    # -- called by the transport -------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start to serve the client."""
        super().connection_made(transport)
        self._session = session_of(transport, self._security, "text")
        self._context = TextContext(self._broker, self._security, self._session)
        self._admission = Admission(self._context, self._config, self._output)
        self._parser = Parser(self._admission.message_size_max)

        origin = ClientOrigin(self._broker, self._clock, self._session, self._security)
        self._pipeline = Pipeline(origin, self._gatherer, self._admission, self._output, self._appended)
        self._in_flight = self._pipeline.in_flight
        self._output.open(self.transport)
        self._reading_loop = ReadingLoop(self._cursor, self._session, self._output, self._is_half_closed)

    def data_received(self, data: bytes) -> None:
        """Process what the client sent."""
        self._heard_at = self._now()
        if self._ending is not _IN_USE:
            return
        session = self._session
        in_flight = self._in_flight
        freshness = self._security.freshness
        # Inlined, because a client that awaits each answer runs this for every message.
        if not (
            in_flight.gathered
            or in_flight.requests
            or self._task
            or self._held
            or self._output.full
            or self._parser.is_busy
            or session.rates.produce is not None
            or (freshness is not None and freshness.is_stale())
        ):
            worker = self._worker
            if worker is not None and session.rates.fetch is None and not self._broker.transit.answers.is_full:
                self._task = self._jobs.take(data, self, worker.name, session.access)
                if self._task is not None:
                    self._taking = worker
                    return
            if self._gatherer.take(data, self, session.access):
                in_flight.gathered = True
                return
        self._parser.feed(data)
        if self._following is not None:
            self._check_follow_end()
            self._update_reading()
        elif self._is_blocked():
            if not self._reads_ahead():
                self.pause_reading()
        else:
            self._process_requests()

    def pause_writing(self) -> None:
        """The client reads more slowly than it is answered."""
        super().pause_writing()
        self._output.pause()
        self._cursor.wait_for_client()

    def resume_writing(self) -> None:
        """The transport's write buffer has drained."""
        super().resume_writing()
        if not self._output.resume():
            self._process_requests()

    def connection_lost(self, exc: Exception | None) -> None:
        """Clean up. Changes in progress are finished; reads are cancelled.

        The garbage collector may take long to find the connection, so it must not hold much.
        """
        super().connection_lost(exc)
        self._upload.release()
        self._output.close()
        self._cursor.forget()
        self._parser = Parser(self._admission.message_size_max)
        self._held = None
        self._pipeline.close()
        if self._following is not None and self._task is not None:
            self._task.cancel()
        self._stop_taking()
        self._output.resume()  # so that a read that waits for the buffer to drain ends

    # -- requests ----------------------------------------------------------------------------------------------------

    def _is_blocked(self) -> bool:
        return self._task is not None or self._held is not None or self._output.full

    def _process_requests(self) -> None:
        """Process requests until there are none or something blocks them."""
        if self._is_gone:
            return
        self._dispatch_requests()
        if self._taking is None:
            self._output.flush()
        if self._following is not None:
            self._check_follow_end()
        if self._ending is not _IN_USE:
            self._close_if_done()
        elif self._is_paused or self._is_blocked() or self._parser.is_busy or self._upload.expected_size:
            self._update_reading()

    def _dispatch_requests(self) -> None:
        turn_end = self._output.written + READ_SIZE
        for _ in range(TURN_REQUEST_COUNT):
            if self._task is not None or self._output.full:
                return
            if self._output.written > turn_end:
                break
            request = self._held
            self._held = None
            if request is None and self._ending is not _Ending.CLOSE:
                request = self._parser.next_request()
            if request is None:
                return
            self._dispatch(request)
            if self._held is not None:
                return
        if self._task is None and self._ending is not _Ending.CLOSE:
            self._block_on(asyncio.sleep(0))

    def _dispatch(self, request: Request) -> None:
        """Answer a request, start a task that will, or hold the request back."""
        if type(request) is Invalid and request.ends_connection:
            self._ending = _Ending.CLOSE
            self._discards_until = self._now() + self._config.write_body_timeout_ms / 1000
        freshness = self._security.freshness
        if freshness is not None and self._must_wait_for_rules(freshness):
            self._held = request
            self._block_on(self._wait_for_rules(freshness))
        elif not self._session.admitted and type(request) not in BEFORE_LOGIN:
            self._admission.refuse_unauthenticated(request)
        elif type(request) is ProduceMessages:
            if self._has_capacity():
                self._produce(request)
            else:
                self._held = request
        elif type(request) is Blank:
            pass
        elif type(request) is Done and not self._in_flight.has_appends and self._has_capacity():
            self._pipeline.finish_job(self._worker or self._new_worker(), request)
        elif type(request) is Send and self._has_capacity():
            self._block_on(self._pipeline.send(request))
        elif self._in_flight:
            self._held = request
        else:
            self._answer(request)

    def _has_capacity(self) -> bool:
        return self._in_flight.size < self._config.connection_queue_size_bytes

    def _answer(self, request: Request) -> None:
        """Answer a request that does not overlap with others, or start a task that will."""
        if self._prepared is not request and self._admission.needs_other_brokers(request):
            self._held = request
            self._block_on(self._prepare(request))
            return
        self._prepared = None
        counted = self._broker.metrics.text[request.command]
        counted.count += len(request.offsets) if type(request) is Consume else 1
        access = self._session.access
        try:
            if access.limited:
                check_rights(access, request)
            self._execute(request, access)
        except ProtocolMismatch as error:
            self._admission.refuse(request, error)
            self._ending = _Ending.CLOSE  # the client has sent its first request without waiting for this answer
        except LogMQError as error:
            self._admission.refuse(request, error)
        except Exception:
            _log.exception("a request failed with an unexpected error")
            self._admission.refuse(request, UNEXPECTED)

    def _execute(self, request: Request, access: Access) -> None:
        match request:
            case Consume(partition, offsets):
                self._read(ConsumeRun(self._cursor, partition, offsets))
            case Take():
                self._take(request)
            case Invalid(error):
                self._admission.refuse(request, error)
            case ConsumeEdge(partition, edge):
                offset = resolve(self._broker, partition, edge)
                self._read(ConsumeRun(self._cursor, partition, [offset], is_at_earliest=edge is Edge.EARLIEST))
            case ConsumeMany(partition, start, count):
                self._read(MessageReading(self._cursor, access, partition, start, count))
            case Follow(partition, start):
                self._follow(MessageReading(self._cursor, access, partition, start, None))
            case Quit():
                self._output.write(BYE)
                self._ending = _Ending.CLOSE
            case _ if type(request) in IMMEDIATE:
                self._output.write(IMMEDIATE[type(request)](self._context, request))
            case _:
                self._block_on(self._answer_later(request))

    async def _prepare(self, request: Request) -> None:
        """Ask other brokers for what the held request needs."""
        try:
            await prepare(self._context, request)
            self._prepared = request
        except LogMQError as error:
            if self._held is request:
                self._held = Invalid(error)

    async def _answer_later(self, request: Request) -> None:
        principal = self._session.principal
        try:
            self._output.write(await AWAITED[type(request)](self._context, request))
            audit_done(self._security.audit, self._session, principal, request)
        except LogMQError as error:
            self._admission.refuse(request, error)
            if type(request) is Authenticate:
                self._failed_logins += 1
                if self._failed_logins >= LOGIN_ATTEMPTS_MAX:
                    self._ending = _Ending.CLOSE

    def _block_on(self, work: Coroutine[Any, Any, None]) -> None:
        """Let the requests wait until the work is done."""
        assert self._task is None
        self._task = self._loop.create_task(work)
        self._task.add_done_callback(self._unblock)

    def _unblock(self, task: asyncio.Task[None]) -> None:
        self._task = self._taking = None
        following = self._following
        self._following = None
        error = None if task.cancelled() else task.exception()
        if error is not None:
            _log.error("a request failed with an unexpected error", exc_info=error)
            self._output.write(error_line(UNEXPECTED))
        elif task.cancelled() and following is not None:
            self._output.write(following.finish())
        self._process_requests()

    # -- appending ---------------------------------------------------------------------------------------------------

    def _produce(self, request: ProduceMessages) -> None:
        drained = self._broker.records.backpressure()
        if drained is not None:
            self._held = request
            self._block_on(_wait_for(drained))
            return
        bucket = self._session.rates.produce
        if bucket is not None and bucket.delay() > 0:
            self._held = request
            self._block_on(bucket.paid(lambda: self._held is None))
            return
        if not self._pipeline.produce_nowait(request):
            self._block_on(self._pipeline.produce(request))

    def answered(self, answer: bytes) -> None:
        """Answer a message that was gathered; it precedes all other appends in flight."""
        if self._is_gone:
            return
        self._in_flight.gathered = False
        if self._in_flight.requests or self._held or self._is_paused or self._ending is not _IN_USE:
            self._output.write(answer)
            self._appended()
        else:
            self._output.send(answer)

    def _appended(self, _future: object = None) -> None:
        """Answer the appends that are done, and take the requests that were waiting for them."""
        if self._is_gone:
            return
        self._pipeline.write_answers()
        if self._held or self._is_paused or self._ending is not _IN_USE:
            self._process_requests()
        else:
            self._output.flush()

    # -- jobs --------------------------------------------------------------------------------------------------------

    def _new_worker(self) -> Worker:
        from logmq.protocols.text.working import Worker  # noqa: PLC0415 - a broker without queues does not load it

        name = client_name(self.transport.get_extra_info("peername"), self._session.address)
        self._jobs = self._gatherer.for_jobs()
        self._worker = Worker(self._context, name, self._output, self._admission.refuse)
        return self._worker

    def _take(self, request: Take) -> None:
        worker = self._worker or self._new_worker()
        self._block_on(worker.take(request, may_wait=self._ending is _IN_USE))
        self._taking = worker

    def worked(self, answer: bytes, unanswered: Take | None) -> bool:
        """Send the answers to this worker's gathered commands, and take back its TAKE if that has no answer yet.

        Returns False if the client has gone.
        """
        self._task = self._taking = None
        if self._is_gone:
            return False
        if unanswered is None and self._ending is _IN_USE and not self._parser.has_input and not self._is_paused:
            self._output.send(answer)
        else:
            self._output.write(answer)
            self._held = unanswered
            self._process_requests()
        return True

    def _stop_taking(self) -> None:
        if self._taking is not None:
            self._taking.stop_waiting()

    def _reads_ahead(self) -> bool:
        """Whether the transport is read although a TAKE, in progress or held, blocks the requests."""
        is_taking = self._taking is not None or type(self._held) is Take
        return is_taking and self._parser.unparsed_size <= _READ_AHEAD_SIZE

    # -- reading -----------------------------------------------------------------------------------------------------

    def _read(self, reading: Reading) -> None:
        """Answer as far as possible without waiting; a task does the rest."""
        need = self._reading_loop.burst(reading)
        if need is not ReadingStep.DONE:
            self._block_on(self._reading_loop.run(reading, need))

    def _follow(self, stream: MessageReading) -> None:
        # A line or the end of the client's side that is already here ends it, after everything available is sent. (TLS
        # reports the end even while reading is paused.)
        if self._parser.has_line or self._ending is _Ending.EOF:
            stream.finish_at_end()
            self._read(stream)
            return
        self._read(stream)
        if self._task is not None:
            self._following = stream

    def _is_half_closed(self) -> bool:
        return self._ending is _Ending.EOF and not self._is_gone

    def _check_follow_end(self) -> None:
        """During a FOLLOW: end it if the client has sent a line."""
        if self._held is None and self._ending is not _Ending.CLOSE:
            self._held = self._parser.next_request()
        if self._task is not None and (self._held is not None or self._parser.awaits_body):
            self._task.cancel()

    def _update_reading(self) -> None:
        """Read from the transport unless requests are blocked; during a FOLLOW until a line ends it."""
        has_memory = self._held is None and self._may_receive()  # a held message keeps its memory
        if not self._is_blocked():
            if has_memory:
                self.resume_reading()
            else:
                self.pause_reading()
        elif (self._following is not None and self._held is None) or self._reads_ahead():
            self.resume_reading()
        elif self._held is not None or self._parser.has_input:
            self.pause_reading()

    def _may_receive(self) -> bool:
        """Whether there is memory for the next bytes. If not, `_process_requests` is called once there is."""
        parser = self._parser
        return self._upload.admits_unannounced(parser.pending_size, parser.pending_size_max)

    # -- the end -----------------------------------------------------------------------------------------------------

    def shutdown(self) -> None:
        """Close the connection once its current requests are answered, since the broker is stopping.

        A FOLLOW gets its END, and a TAKE stops waiting.
        """
        self._held = None
        self._ending = _Ending.CLOSE
        self._discards_until = -inf
        if self._following is not None and self._task is not None:
            self._task.cancel()
        self._stop_taking()
        self._process_requests()

    def _answer_the_rest(self) -> bool:
        if self._ending is _IN_USE:
            self._ending = _Ending.EOF
            self._stop_taking()
            if self._following is not None:
                self._following.finish_at_end()
                if self._reading_loop.waits and self._task is not None:
                    self._task.cancel()
        self._process_requests()
        return True

    def _dismiss(self, overdue: Overdue) -> None:
        if self._ending is _IN_USE and not self._is_blocked():
            reasons = {
                Overdue.LOGIN: LoginTooSlow(LOGIN_TIME_MAX_S),
                Overdue.REST: RequestTooSlow(self._config.write_body_timeout_ms),
                Overdue.REQUEST: IdleTooLong(self._config.idle_timeout_ms),
            }
            self._held = Invalid(reasons[overdue])
            self._ending = _Ending.CLOSE
            self._process_requests()

    def _close_if_done(self) -> None:
        """Close the connection once there is nothing left to answer."""
        if self._is_blocked() or self._in_flight or self._lingers or not self._is_open():
            return
        if self._ending is _Ending.EOF:
            unfinished = self._parser.end()
            if isinstance(unfinished, Invalid):
                self._admission.refuse(unfinished, unfinished.error)
        self._ending = _Ending.CLOSE
        self._output.flush()
        if self._now() < self._discards_until and not self._has_ended:
            self._linger(self._close_once_silent)
        else:
            self._close()

    def _close_once_silent(self) -> None:
        """Close the connection unless the refused message is still arriving.

        Many clients read the answer only after they have sent the whole message, and a reset would end them before.
        """
        now = self._now()
        if now < self._discards_until and now - self._heard_at < self.LINGER_S:
            self._set_timer(self.LINGER_S, self._close_once_silent)
        else:
            self._close_transport()

    # -- deadlines ---------------------------------------------------------------------------------------------------

    def _check_deadlines(self) -> None:
        if self._now() - self._heard_at >= self._check_interval_s and self._task is None:
            self._cursor.forget()  # a silent client holds no messages
        super()._check_deadlines()

    def _is_busy(self) -> bool:
        return self._task is not None or bool(self._in_flight)

    def _is_admitted(self) -> bool:
        return self._session.admitted

    def _rest_time_s(self, now: float) -> float:
        """The time allowed for the rest of a request, counted from the first check that finds it unfinished."""
        parser = self._parser
        if parser.begun_count != self._begun_count:
            self._begun_count = parser.begun_count
            self._begun_at = now
        if not parser.awaits_body and parser.pending_size <= COMMAND_LINE_SIZE_MAX:
            return inf  # someone is typing
        return self._config.write_body_timeout_ms / 1000 + parser.pending_size / _UPLOAD_RATE_MIN


async def _wait_for(future: asyncio.Future[None]) -> None:
    """Wait for a shared future without cancelling it when the waiting task is cancelled."""
    await asyncio.wait([future])
