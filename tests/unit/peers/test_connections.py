"""Two brokers on a real connection: they authenticate, make many calls at a time, and survive invalid input."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from random import Random

import msgspec
import pytest
import uvloop
from tests.support.moved_time import skip_time

from logmq.diagnostics.problems import Problems
from logmq.errors import LogMQError, NotLeader, OffsetOutOfRange, PeerUnreachable, RequestError, Unavailable
from logmq.limits import PEER_HEADER_SIZE_MAX, PEER_RETRY_PAUSE_S
from logmq.peers import MAGIC, handshake
from logmq.peers.handshake import PeerIdentity
from logmq.peers.link import Procedure
from logmq.peers.liveness import Liveness
from logmq.peers.peers import Peers
from logmq.peers.service import PeerService, Reply
from logmq.storage.engine import Node
from logmq.wire.failures import EncodedError, error_of, failure_of

SECRET = bytes(range(32))


class Words(msgspec.Struct, frozen=True, array_like=True):
    """A question or an answer."""

    text: str


ECHO = Procedure("echo", Words, Words)
HANG = Procedure("hang", Words, Words)
FAIL = Procedure("fail", Words, Words)
UNKNOWN = Procedure("unknown", Words, Words)


@dataclass
class Answerer:
    """A broker that listens."""

    service: PeerService
    server: asyncio.Server
    node: Node
    asked: list[str]
    cancelled: asyncio.Event


@asynccontextmanager
async def listening(node_id: int = 2, secret: bytes = SECRET, port: int = 0) -> AsyncIterator[Answerer]:
    """A broker that answers three calls."""

    async def identity() -> PeerIdentity:
        return PeerIdentity(node_id, secret)

    asked: list[str] = []
    cancelled = asyncio.Event()

    async def echo(words: Words, body: bytes) -> Reply:
        asked.append(words.text)
        return Reply(words, (body[::-1], body))

    async def hang(words: Words, _: bytes) -> Reply:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise
        return Reply(words)

    async def fail(words: Words, _: bytes) -> Reply:
        raise OffsetOutOfRange(3, 5, 9) if words.text else ZeroDivisionError

    service = PeerService(identity)
    service.serve(ECHO, echo)
    service.serve(HANG, hang)
    service.serve(FAIL, fail)
    server = await asyncio.get_running_loop().create_server(service.new, "127.0.0.1", port)
    try:
        yield Answerer(service, server, Node(node_id, *server.sockets[0].getsockname()[:2]), asked, cancelled)
    finally:
        server.close()
        service.abort()


def caller(secret: bytes = SECRET) -> Peers:
    """A broker that calls."""

    async def identity() -> PeerIdentity:
        return PeerIdentity(1, secret)

    return Peers(identity)


async def test_calls_overlap_and_keep_their_order() -> None:
    """They share a connection. Each gets its own answer with its bytes, and one that waits blocks no other."""
    async with listening() as answerer:
        asking = caller()
        hanging = asyncio.ensure_future(asking.ask(answerer.node, HANG, Words("")))
        answers = await asyncio.gather(
            *[asking.ask(answerer.node, ECHO, Words(str(number)), (b"ab", b"c")) for number in range(100)]
        )
        assert [answer.fields.text for answer in answers] == [str(number) for number in range(100)]
        assert {answer.body for answer in answers} == {b"cbaabc"}
        assert answerer.asked == [str(number) for number in range(100)]
        assert len(answerer.service) == 1
        hanging.cancel()
        await asyncio.wait_for(answerer.cancelled.wait(), 30)
        await asking.close()


async def test_errors_come_as_they_are() -> None:
    """With their class, message and attributes. An unexpected one becomes a general error, and the connection stays
    open."""
    async with listening() as answerer:
        asking = caller()
        with pytest.raises(OffsetOutOfRange, match="offsets 5 to 9 can be read") as raised:
            await asking.ask(answerer.node, FAIL, Words("x"))
        assert (raised.value.log_start_offset, raised.value.high_watermark) == (5, 9)
        with pytest.raises(LogMQError, match="internal error on another broker"):
            await asking.ask(answerer.node, FAIL, Words(""))
        with pytest.raises(RequestError, match="does not know the call 'unknown'"):
            await asking.ask(answerer.node, UNKNOWN, Words(""))
        with pytest.raises(RequestError, match="malformed"):
            await asking.ask(answerer.node, Procedure("echo", int, Words), 7)
        assert (await asking.ask(answerer.node, ECHO, Words("still"))).fields == Words("still")
        await asking.close()


async def test_silence_ends_a_call_and_a_lost_connection_all() -> None:
    """The outcome is unknown then; the next call opens a new connection."""
    async with listening() as answerer:
        asking = caller()
        with pytest.raises(Unavailable, match="did not answer within"):
            await asking.ask(answerer.node, HANG, Words(""), timeout_s=0.01)
        hanging = asyncio.ensure_future(asking.ask(answerer.node, HANG, Words("")))
        await asyncio.sleep(0.01)
        answerer.service.abort()
        with pytest.raises(Unavailable, match="has ended"):
            await hanging
        assert (await asking.ask(answerer.node, ECHO, Words("again"))).fields == Words("again")
        await asking.close()


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_a_connection_that_ends_at_this_moment(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """Between the end of the transport and the moment at which its reader notices, nothing can be sent any more."""

    async def test() -> None:
        async with listening() as answerer:
            asking = caller()
            hanging = asyncio.ensure_future(asking.ask(answerer.node, HANG, Words("")))
            assert (await asking.ask(answerer.node, ECHO, Words("before"))).fields == Words("before")
            link = asking._links[answerer.node]
            link._writer.transport.abort()
            hanging.cancel()
            await asyncio.sleep(0)
            with pytest.raises(ConnectionError, match="has ended"):
                await link.post(ECHO, Words("lost"))
            assert (await asking.ask(answerer.node, ECHO, Words("behind"))).fields == Words("behind")
            assert answerer.asked == ["before", "behind"]
            with pytest.raises(asyncio.CancelledError):
                await hanging
            await asking.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(test(), 20))


async def test_a_broker_that_is_not_there() -> None:
    """The call fails as unreachable, since nothing was sent; after a moment the broker is tried again."""
    async with listening() as answerer:
        node = answerer.node
    asking = caller()
    with pytest.raises(PeerUnreachable, match="broker 2 cannot be reached"):
        await asking.ask(node, ECHO, Words(""))
    async with listening(port=node.port):
        skip_time(PEER_RETRY_PAUSE_S)
        assert (await asking.ask(node, ECHO, Words("now"))).fields == Words("now")
    await asking.close()


async def test_a_broker_that_stays_unreachable_is_a_problem() -> None:
    async with listening() as answerer:
        node = answerer.node
    problems = Problems()
    asking = Peers(caller()._identity, problems=problems)
    for _ in range(11):
        skip_time(PEER_RETRY_PAUSE_S)
        assert problems.messages() == []
        with pytest.raises(PeerUnreachable):
            await asking.ask(node, ECHO, Words(""))
    assert "broker 2 cannot be reached" in problems.messages()[0]

    asking.disconnect(node)
    assert problems.messages() == []


async def test_only_brokers_of_the_cluster_get_in() -> None:
    """The caller detects a wrong secret before it has sent its own proof, and also another broker at the address."""
    async with listening() as answerer:
        with pytest.raises(PeerUnreachable, match="does not belong to this cluster"):
            await caller(bytes(32)).ask(answerer.node, ECHO, Words("x"))
        with pytest.raises(PeerUnreachable, match="broker 2 is here, not 9"):
            await caller().ask(answerer.node._replace(node_id=9), ECHO, Words("x"))
        assert answerer.asked == []


@pytest.mark.parametrize("planted", ["its own proof", "a wrong proof", "another version", "no magic"])
async def test_a_caller_without_the_secret_is_refused(planted: str) -> None:
    """Whatever it sends: the answerer's own proof, an invented one, or another protocol version."""
    async with listening() as answerer:
        reader, writer = await asyncio.open_connection(answerer.node.host, answerer.node.port)
        magic = b"NOPE" if planted == "no magic" else MAGIC
        version = 7 if planted == "another version" else handshake.VERSION
        writer.write(struct.pack(">4sHii32s", magic, version, 1, 2, bytes(32)))
        status = await reader.readexactly(1)
        if planted in {"its own proof", "a wrong proof"}:
            assert status == b"\0"
            proof = (await reader.readexactly(68))[36:]
            writer.write(proof if planted == "its own proof" else bytes(32))
            status = await reader.readexactly(1)
        assert status == b"\1"
        words = (await reader.read())[2:].decode()
        wanted = {"another version": "speaks version 1 to others, not 7", "no magic": "not a broker's handshake"}
        assert wanted.get(planted, "belongs to another cluster") in words
        writer.close()


@pytest.mark.parametrize("seed", range(3))
async def test_rubbish_ends_its_own_connection_only(seed: int) -> None:
    """Before and after the handshake, truncated anywhere: other connections continue, and nothing is left over."""
    random = Random(seed)
    print("seed", seed)
    async with listening() as answerer:
        asking = caller()
        await asking.ask(answerer.node, ECHO, Words("before"))
        for _ in range(20):
            reader, writer = await asyncio.open_connection(answerer.node.host, answerer.node.port)
            if random.random() < 0.5:
                await handshake.client_handshake(reader, writer, PeerIdentity(3, SECRET), 2, b"")
            writer.write(MAGIC * random.randrange(2) + random.randbytes(random.randrange(200)))
            writer.close()
        assert (await asking.ask(answerer.node, ECHO, Words("behind"))).fields == Words("behind")
        async with asyncio.timeout(30):
            while len(answerer.service) > 1:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await asking.close()


async def test_frames_are_bounded() -> None:
    """A frame with an impossible size ends the connection before any of its bytes are awaited."""
    async with listening() as answerer:
        reader, writer = await asyncio.open_connection(answerer.node.host, answerer.node.port)
        await handshake.client_handshake(reader, writer, PeerIdentity(3, SECRET), 2, b"")
        writer.write(struct.pack(">II", PEER_HEADER_SIZE_MAX + 1, 0))
        assert await asyncio.wait_for(reader.read(), 30) == b""
        writer.close()


async def test_a_drain_answers_what_was_begun() -> None:
    """Then the connection is closed."""
    async with listening() as answerer:
        asking = caller()
        posted = await asking.post(answerer.node, ECHO, Words("x"))
        await asyncio.sleep(0.05)
        await answerer.service.drain()
        assert (await posted.answer()).fields == Words("x")
        await asking.close()


async def test_a_drain_begins_nothing_new() -> None:
    """Requests that arrive during the drain are refused, so that the caller can ask another broker at once."""
    async with listening() as answerer:
        asking = caller()
        hanging = await asking.post(answerer.node, HANG, Words(""))
        assert (await asking.ask(answerer.node, ECHO, Words("before"))).fields == Words("before")
        draining = asyncio.ensure_future(answerer.service.drain())
        await asyncio.sleep(0)
        with pytest.raises(PeerUnreachable, match="broker 2 cannot be reached: it is shutting down"):
            await asking.ask(answerer.node, ECHO, Words("during"))
        assert answerer.asked == ["before"]
        assert not draining.done()
        with pytest.raises(Unavailable):
            await hanging.answer(0.01)  # nobody waits for it any more, so it ends, and the drain with it
        await asyncio.wait_for(draining, 30)
        await asking.close()


async def test_a_request_that_crosses_the_end_of_a_drain_can_be_repeated() -> None:
    """It was sent before the caller knew that the connection was closing, but its outcome is not unknown."""
    async with listening() as answerer:
        asking = caller()
        await asking.ask(answerer.node, ECHO, Words("before"))
        (connection,) = answerer.service._connections
        posted = await asking.post(answerer.node, ECHO, Words("crossing"))
        await connection.drain()
        with pytest.raises(PeerUnreachable, match="shutting down"):
            await posted.answer()
        assert answerer.asked == ["before"]
        await asking.close()


def test_every_error_can_be_sent() -> None:
    """Each class arrives as itself; one that only the sender knows, as the nearest class that both know."""

    class Special(NotLeader):
        pass

    def sent(error: LogMQError) -> LogMQError:
        return error_of(msgspec.msgpack.decode(msgspec.msgpack.encode(failure_of(error)), type=EncodedError))

    kinds = [LogMQError]
    for kind in kinds:
        kinds += [one for one in kind.__subclasses__() if one.__module__ == "logmq.errors"]
    for kind in kinds:
        error = kind.__new__(kind)
        LogMQError.__init__(error, "the sentence")
        error.fact = 7  # type: ignore[attr-defined]
        back = sent(error)
        assert (type(back), str(back), vars(back)) == (kind, "the sentence", {"fact": 7})
    assert type(sent(Special("t/0"))) is Special
    assert type(error_of(EncodedError(["OfALaterVersion", "NotLeader", "RetriableError"], "", {}))) is NotLeader


def test_a_connection_that_is_reset_during_the_handshake_is_an_ordinary_loss() -> None:
    """The greeting can still be read then, but uvloop raises RuntimeError for the answer, which nobody would expect."""

    async def shake_hands() -> None:
        ours, theirs = socket.socketpair()
        with theirs:
            reader, writer = await asyncio.open_connection(sock=ours)
            reader.feed_data(handshake._HELLO.pack(MAGIC, handshake.VERSION, 1, 2, bytes(handshake._NONCE_SIZE)))
            writer.transport.abort()
            await writer.wait_closed()
            with pytest.raises(ConnectionError):
                await handshake.server_handshake(reader, writer, PeerIdentity(2, SECRET), b"")

    uvloop.run(shake_hands())


class Members:
    """A membership whose other broker comes and goes as the test says."""

    def __init__(self, other: Node) -> None:
        self.node, self.others = Node(1, "127.0.0.1", 0), [other]
        self.suspects: asyncio.Queue[Node] = asyncio.Queue()
        self.suspect = self.suspects.put_nowait

    def nodes(self) -> list[Node]:
        return [self.node, *self.others]

    def on_change(self, callback: Callable[[], None]) -> None:
        self.changed = callback


async def test_a_broker_is_suspected_as_soon_as_it_refuses_connections() -> None:
    """No call to it is needed for that."""
    async with listening() as answerer:
        asking, members = caller(), Members(answerer.node)
        liveness = Liveness(asking, members)
        await asking.ask(answerer.node, ECHO, Words("connected"))
        assert members.suspects.empty()
    assert await asyncio.wait_for(members.suspects.get(), 30) == answerer.node
    liveness.close()
    await asking.close()


async def test_calls_end_when_their_broker_leaves_the_cluster() -> None:
    """They do not wait for their timeout, although the connection of a frozen broker stays open."""
    async with listening() as answerer:
        asking, members = caller(), Members(answerer.node)
        liveness = Liveness(asking, members)
        hanging = await asking.post(answerer.node, HANG, Words(""))
        members.others = []
        members.changed()
        with pytest.raises(Unavailable, match="has ended"):
            await hanging.answer()
        liveness.close()
        await asking.close()
