"""Logging in with SASL, with requests before the login, and messages that are out of order, repeated or malformed."""

import struct
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from scramp import ScramClient
from tests.support.security import required_security
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage, produce_fields, stage

from logmq.limits import LOGIN_REQUEST_SIZE_MAX, LOGIN_TIME_MAX_S
from logmq.protocols.kafka.sasl import MECHANISMS
from logmq.security.security import Security

PASSWORD = "correct horse"


class Desk:
    """A broker that requires a login, and its clients."""

    def __init__(self, staged: Stage, security: Security) -> None:
        self.stage = staged
        self.security = security

    def client(self) -> KafkaSession:
        return self.stage.session(self.security)


@pytest.fixture
async def desk(tmp_path: Path) -> AsyncIterator[Desk]:
    async with stage(tmp_path) as staged:
        security = required_security(clock=staged.clock)
        await security.users.add("alice", PASSWORD)

        async def at_once(_: float) -> None: ...

        security.authenticator._pause = at_once
        yield Desk(staged, security)
        security.close()


async def choose(client: KafkaSession, mechanism: str = "PLAIN") -> ErrorCode:
    code: ErrorCode = (await client.ask("sasl_handshake", 1, mechanism=mechanism)).error_code
    return code


async def say(client: KafkaSession, message: bytes, version: int = 2) -> Any:
    return await client.ask("sasl_authenticate", version, auth_bytes=message)


async def is_usable(client: KafkaSession) -> bool:
    """Whether requests are answered after a login."""
    answered = await client.ask("list_groups", 4, states_filter=())
    return answered.error_code is ErrorCode.none and not client.transport.is_closing()


@pytest.mark.parametrize("version", [0, 1, 2])
async def test_plain(desk: Desk, version: int) -> None:
    """After a handshake and one message, every request is answered, and the session has the user's name."""
    client = desk.client()
    assert await choose(client) is ErrorCode.none
    answered = await say(client, b"\0alice\0correct horse", version)
    assert (answered.error_code, answered.auth_bytes) == (ErrorCode.none, b"")
    assert await is_usable(client)
    context = client.connection._context
    assert context is not None
    assert str(context.session.principal) == "User:alice"


@pytest.mark.parametrize("mechanism", MECHANISMS[1:])
async def test_scram(desk: Desk, mechanism: str) -> None:
    """It takes two messages each way, and no other request is answered before the end."""
    client, scram = desk.client(), ScramClient([mechanism], "alice", PASSWORD)
    assert await choose(client, mechanism) is ErrorCode.none
    scram.set_server_first((await say(client, scram.get_client_first().encode())).auth_bytes.decode())
    context = client.connection._context
    assert context is not None
    assert not context.session.admitted
    scram.set_server_final((await say(client, scram.get_client_final().encode())).auth_bytes.decode())
    assert await is_usable(client)


async def test_before_a_login_there_is_apiversions_and_no_more(desk: Desk) -> None:
    """Any other request closes the connection without an answer, and nothing is stored or created."""
    client = desk.client()
    versions = await client.ask("api_versions", 3, client_software_name="x", client_software_version="1")
    assert {17, 36} <= {api.api_key for api in versions.api_keys}
    client.send("produce", 9, **produce_fields("t", b""))
    await eventually(lambda: client.lost or client.transport.is_closing())
    assert client.responses() == []
    assert [topic.name for topic in desk.stage.broker.topics] == ["__consumer_offsets"]
    for api, version, fields in (
        ("metadata", 4, {"topics": (), "allow_auto_topic_creation": True}),
        ("list_groups", 4, {"states_filter": ()}),
    ):
        client = desk.client()
        assert await choose(client) is ErrorCode.none
        client.send(api, version, **fields)
        await eventually(lambda client=client: client.lost or client.transport.is_closing())
        assert len(client.responses()) == 0


@pytest.mark.parametrize(
    "message",
    [
        b"\0alice\0wrong horse",
        b"\0nobody\0correct horse",
        b"bob\0alice\0correct horse",
        b"alice\0correct horse",
        b"\0alice\0correct horse\0",
        b"\0\xff\0correct horse",
        b"",
        b"\0alice\0" + b"x" * 10_000,
    ],
)
async def test_a_wrong_message_of_plain_gets_one_answer_and_the_end(desk: Desk, message: bytes) -> None:
    """Whatever is wrong, the answer does not say what."""
    client = desk.client()
    await choose(client)
    answered = await say(client, message)
    assert answered.error_code is ErrorCode.sasl_authentication_failed
    assert answered.error_message == "the user or the password is wrong"
    await eventually(lambda: client.lost or client.transport.is_closing())


async def test_out_of_order(desk: Desk) -> None:
    """A message without a handshake, a second handshake and an unknown mechanism are errors that end the connection."""
    client = desk.client()
    assert (await say(client, b"\0alice\0correct horse")).error_code is ErrorCode.illegal_sasl_state
    await eventually(client.transport.is_closing)
    client = desk.client()
    await choose(client)
    assert await choose(client, "SCRAM-SHA-256") is ErrorCode.illegal_sasl_state
    await eventually(client.transport.is_closing)
    client = desk.client()
    assert await choose(client, "GSSAPI") is ErrorCode.unsupported_sasl_mechanism
    await eventually(client.transport.is_closing)


async def test_who_is_in_stays_who_it_is(desk: Desk) -> None:
    """Each connection has one login; another attempt changes nothing and does not close the connection."""
    client = desk.client()
    await choose(client)
    await say(client, b"\0alice\0correct horse")
    assert await choose(client) is ErrorCode.illegal_sasl_state
    assert (await say(client, b"\0bob\0x")).error_code is ErrorCode.illegal_sasl_state
    assert await is_usable(client)


async def test_strangers_get_little_room_and_little_time(desk: Desk) -> None:
    """Before a login, a large request is refused by its size, and silence is limited to a minute; not so afterwards."""
    client = desk.client()
    client.connection.data_received(struct.pack(">ihh", LOGIN_REQUEST_SIZE_MAX + 1, 0, 9))
    assert client.transport.is_closing()
    client = desk.client()
    await choose(client)
    await say(client, b"\0alice\0correct horse")
    client.connection.data_received(struct.pack(">ihh", LOGIN_REQUEST_SIZE_MAX + 1, 0, 9))
    assert not client.transport.is_closing()
    silent = desk.client()
    desk.stage.clock.seconds += LOGIN_TIME_MAX_S
    silent.connection._check_deadlines()
    assert silent.transport.is_closing()


async def test_a_deleted_user_is_out(desk: Desk) -> None:
    """The user's next request closes the connection."""
    client = desk.client()
    await choose(client)
    await say(client, b"\0alice\0correct horse")
    await desk.security.delete_user("alice")
    client.send("list_groups", 4, states_filter=())
    await eventually(client.transport.is_closing)


async def test_where_nobody_must_a_client_may(tmp_path: Path) -> None:
    """Clients can log in before the broker requires it, and a wrong password is refused then as well."""
    async with stage(tmp_path) as staged:
        client = staged.session()
        assert await is_usable(client)
        await choose(client)
        answered = await say(client, b"\0alice\0correct horse")
        assert answered.error_code is ErrorCode.sasl_authentication_failed
