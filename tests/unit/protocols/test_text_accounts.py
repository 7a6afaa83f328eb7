"""AUTH, users and tokens in the text protocol."""

import asyncio

import pytest
from tests.support.security import required_security
from tests.unit.protocols.text_session import Session, connect

from logmq.config import Config
from logmq.limits import LOGIN_ATTEMPTS_MAX, LOGIN_TIME_MAX_S
from logmq.wire.acl import parse_rule
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

PASSWORD = b"correct horse"
REFUSED = b"ERR NOT_AUTHENTICATED log in first: AUTH <user> <password>\n"


async def ask(session: Session, line: bytes) -> bytes:
    """The answer to a line, which may have to wait for a thread."""
    heard = await session.say(line + b"\n")
    for _ in range(60_000):
        if heard:
            return heard
        await asyncio.sleep(0.001)
        heard = await session.hear()
    raise AssertionError(f"{line!r} was not answered")


@pytest.fixture
async def session() -> Session:
    security = required_security(Config(superusers=("root",)))
    for name in ("root", "alice", "bob"):
        await security.users.add(name, PASSWORD.decode())

    async def at_once(_: float) -> None: ...

    security.authenticator._pause = at_once
    return await connect(security=security)


async def log_in(session: Session, name: bytes) -> Session:
    assert await ask(session, b"AUTH %b %b" % (name, PASSWORD)) == b"OK\n"
    return session


async def test_commands_are_refused_before_login(session: Session) -> None:
    """Each line gets its answer, in order, and nothing is stored; HELP, PING and empty lines work as usual."""
    lines = (
        b"PRODUCE t a\nPRODUCE t b\nPING\nCONSUME t 0\nCONSUME t 5\nWRITE t 1\nx\n\nTOPICS\nDROP t\nFOLLOW t 0\nACLS\n"
    )
    assert await session.say(lines) == REFUSED * 2 + b"PONG\n" + REFUSED * 7
    assert (await session.say(b"HELP\n")).startswith(b"HELP ")
    assert all(topic.internal for topic in session.broker.topics)
    assert (await session.say(b"NONSENSE\n")).startswith(b"ERR UNKNOWN_COMMAND")
    assert await session.say(b"QUIT\n") == b"BYE\n"


async def test_a_single_line_is_not_gathered_before_a_login(session: Session) -> None:
    """The fast path for single messages checks the login, too."""
    other = await log_in(Session(broker=session.broker, security=session.security), b"root")
    assert await ask(other, b"PRODUCE t one") == b"OK 0\n"
    assert await session.say(b"PRODUCE t two\n") == REFUSED
    # Requests before a login have to be small.
    assert (await session.say(b"WRITE t 100000\n")).startswith(b"ERR MESSAGE_TOO_LARGE")


async def test_a_password_is_the_rest_of_the_line(session: Session) -> None:
    """Passwords may contain spaces; the next lines are answered as that user."""
    assert await ask(await log_in(session, b"root"), b"TOPICS") == b"TOPIC __consumer_offsets 1 plain\nEND 1\n"
    assert session.connection._session.principal.name == "root"


@pytest.mark.parametrize("line", [b"AUTH root wrong horse", b"AUTH nobody correct horse", b"AUTH root correct horse "])
async def test_all_wrong_credentials_get_the_same_error(session: Session, line: bytes) -> None:
    """The answer does not tell whether the user or the password is wrong; after three attempts it closes."""
    for _ in range(LOGIN_ATTEMPTS_MAX):
        assert not session.transport.closed
        assert await ask(session, line) == b"ERR AUTHENTICATION_FAILED the user or the password is wrong\n"
    assert session.transport.closed or session.connection._lingers


@pytest.mark.parametrize("line", [b"AUTH", b"AUTH secret", b"PASSWORD secret", b"ADDUSER secret user"])
async def test_the_error_for_a_truncated_line_does_not_echo_a_password(session: Session, line: bytes) -> None:
    """The last word of the line may be the password."""
    answer = await session.say(line + b"\n")
    assert answer.startswith(b"ERR MISSING_ARGUMENT")
    assert b"secret" not in answer


async def test_a_client_that_does_not_log_in(session: Session) -> None:
    """It is disconnected after a minute, however much it sends."""
    heard = b""
    for _ in range(int(LOGIN_TIME_MAX_S)):
        heard += await session.say(b"PING\n")
        session.time.advance(2)
    assert b"ERR NOT_AUTHENTICATED no successful AUTH within 60 seconds" in heard
    assert heard.count(b"PONG") < LOGIN_TIME_MAX_S


async def test_users_are_created_listed_and_deleted(session: Session) -> None:
    """Superusers may do all of this; a deleted user's connection has to log in again."""
    root = await log_in(session, b"root")
    assert await ask(root, b"ADDUSER carol superuser staple battery") == b"OK\n"
    assert await ask(root, b"ADDUSER carol user staple battery") == (
        b"ERR USER_EXISTS user 'carol' already exists; to change its password, run: logmq user rotate\n"
    )
    users = (await ask(root, b"USERS")).decode().splitlines()
    assert [line.split()[1:3] for line in users[:-1]] == [
        ["alice", "user"], ["bob", "user"], ["carol", "superuser"], ["root", "superuser"],  # root by the setting
    ]  # fmt: skip
    assert users[-1] == "END 4"
    carol = Session(broker=root.broker, security=root.security)
    assert await ask(carol, b"AUTH carol staple battery") == b"OK\n"
    assert await ask(carol, b"ACLS") == b"END 0\n"
    assert await ask(root, b"DROPUSER carol") == b"OK\n"
    assert await ask(carol, b"ACLS") == REFUSED


async def test_a_certificate_is_not_the_user_of_its_name(session: Session) -> None:
    """It does not see that user's tokens."""
    await session.security.tokens.create("alice", "ci")
    session.connection._session.become(Principal("alice"), Method.CERTIFICATE)
    assert await ask(session, b"TOKENS") == b"END 0\n"


async def test_users_may_change_their_own_credentials(session: Session) -> None:
    """Users may change their own password and tokens; for those of others they need a right."""
    alice = await log_in(session, b"alice")
    assert (await ask(alice, b"PASSWORD bob another horse")).startswith(b"ERR NOT_AUTHORIZED")
    assert (await ask(alice, b"ADDTOKEN bob ci")).startswith(b"ERR NOT_AUTHORIZED")
    assert (await ask(alice, b"DROPTOKEN bob ci")).startswith(b"ERR NOT_AUTHORIZED")
    assert (await ask(alice, b"ADDUSER eve user another horse")).startswith(b"ERR NOT_AUTHORIZED")
    assert (await ask(alice, b"ADDTOKEN alice ci 1893456000000")).startswith(b"SECRET lmq_")
    await session.security.tokens.create("bob", "his")
    assert (await ask(alice, b"TOKENS")).split()[:3] == [b"TOKEN", b"alice", b"ci"]
    assert (await ask(alice, b"TOKENS")).endswith(b" 1893456000000\nEND 1\n")
    assert await ask(alice, b"DROPTOKEN alice ci") == b"OK\n"
    assert await ask(alice, b"PASSWORD alice another horse") == b"OK\n"
    await session.security.rules.add([parse_rule("allow alice all cluster")])
    assert b"bob his" in await ask(alice, b"TOKENS")
    assert await ask(alice, b"PASSWORD bob another horse") == b"OK\n"
    assert (await ask(alice, b"ADDTOKEN bob x soon")).startswith(b"ERR BAD_TIME")
