"""Who somebody is: passwords, tokens, SCRAM; what failures cost, and what they tell."""

import asyncio
from collections.abc import Callable

import pytest
from scramp import ScramClient
from tests.support.clocks import MovedClock
from tests.support.security import required_security

from logmq.errors import TooManyLogins
from logmq.limits import LOGIN_FAILURE_TIME_S, LOGIN_FAILURES_OF_ADDRESS, LOGINS_WAITING_MAX, PASSWORD_SIZE_MAX
from logmq.security.authenticator import Authenticator, ScramConversation
from logmq.security.credentials import Credential, Mechanism
from logmq.security.security import Security
from logmq.wire.principals import Principal

PASSWORD = "correct horse"
HERE = "10.0.0.1"


class Stage:
    """An authenticator that counts how often it hashes, and pauses in no time."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock = MovedClock(1_000)
        self.security: Security = required_security(clock=self.clock)
        self.pauses: list[float] = []
        self.hashed: list[Credential] = []
        self.authenticator = self.security.authenticator
        self.authenticator._pause = self._pause
        matches = Credential.find_match

        def counted(credential: Credential, *arguments) -> Credential | None:
            self.hashed.append(credential)
            return matches(credential, *arguments)

        monkeypatch.setattr(Credential, "find_match", counted)

    async def _pause(self, seconds: float) -> None:
        self.pauses.append(seconds)


@pytest.fixture
async def stage(monkeypatch: pytest.MonkeyPatch) -> Stage:
    stage = Stage(monkeypatch)
    await stage.security.users.add("alice", PASSWORD)
    return stage


async def test_a_right_password_is_hashed_once(stage: Stage) -> None:
    """Over HTTP it comes with each request: the second time is quick. After a change the old one is wrong."""
    for _ in range(3):
        assert await stage.authenticator.password("alice", PASSWORD, HERE) == Principal("alice")
    assert len(stage.hashed) == 1
    await stage.security.users.set_password("alice", "another horse")
    assert await stage.authenticator.password("alice", PASSWORD, HERE) is None
    assert await stage.authenticator.password("alice", "another horse", HERE) == Principal("alice")
    assert stage.security.metrics.logins["password"] == 4
    assert stage.security.metrics.failures["password"] == 1


async def test_a_wrong_password_and_an_unknown_user_cost_the_same(stage: Stage) -> None:
    """One hash with as many rounds of the same function, the same answer after the same time."""
    assert await stage.authenticator.password("alice", "wrong", HERE) is None
    assert await stage.authenticator.password("nobody", "wrong", HERE) is None
    known, unknown = stage.hashed
    assert (known.mechanism, known.iterations) == (unknown.mechanism, unknown.iterations)
    assert stage.pauses == pytest.approx([LOGIN_FAILURE_TIME_S, LOGIN_FAILURE_TIME_S])


async def test_long_passwords_are_not_truncated(stage: Stage) -> None:
    """Only so many bytes are hashed, however many come."""
    longest = "x" * PASSWORD_SIZE_MAX
    await stage.security.users.set_password("alice", longest)
    assert await stage.authenticator.password("alice", longest + "y", HERE) is None
    assert await stage.authenticator.password("alice", longest, HERE) is not None


async def test_a_thousand_failures_are_hashed_a_few_times(stage: Stage) -> None:
    """Those beyond the limit are not looked at, and neither is a right password from there; elsewhere it is."""
    answers = await asyncio.gather(
        *[stage.authenticator.password("alice", f"wrong {number}", HERE) for number in range(1000)],
        return_exceptions=True,
    )
    assert answers.count(None) == len(stage.hashed) == LOGIN_FAILURES_OF_ADDRESS
    assert {type(answer) for answer in answers} == {type(None), TooManyLogins}
    with pytest.raises(TooManyLogins):
        await stage.authenticator.password("alice", PASSWORD, HERE)
    assert await stage.authenticator.password("alice", PASSWORD, "10.0.0.2") is not None
    assert stage.security.metrics.refused == 1000 - LOGIN_FAILURES_OF_ADDRESS + 1


async def test_the_queue_for_hashing_is_bounded(stage: Stage) -> None:
    """From many addresses at once no more wait than may."""
    stage.authenticator._turn = asyncio.Semaphore(0)
    waiting = [
        asyncio.ensure_future(stage.authenticator.password("alice", PASSWORD, f"10.1.{number // 250}.{number % 250}"))
        for number in range(LOGINS_WAITING_MAX)
    ]
    await asyncio.sleep(0)
    with pytest.raises(TooManyLogins):
        await stage.authenticator.password("alice", PASSWORD, HERE)
    stage.authenticator._turn.release()
    assert set(await asyncio.gather(*waiting)) == {Principal("alice")}
    assert len(stage.hashed) == 1  # all came with the same password


async def user_of(stage: Stage, text: str) -> str | None:
    token = await stage.authenticator.token(text, HERE)
    return None if token is None else token.user


async def test_a_token_identifies_its_user(stage: Stage) -> None:
    """And failing ones count against their address, but never keep a good one out."""
    text = await stage.security.tokens.create("alice", "ci")
    assert await user_of(stage, text) == "alice"
    for _ in range(LOGIN_FAILURES_OF_ADDRESS):
        assert await stage.authenticator.token("lmq_" + "x" * 43, HERE) is None
    with pytest.raises(TooManyLogins):
        await stage.authenticator.token("lmq_" + "x" * 43, HERE)
    assert await user_of(stage, text) == "alice"


class Client:
    """A SCRAM client and the conversation that it has."""

    def __init__(self, authenticator: Authenticator, mechanism: Mechanism, user: str, password: str) -> None:
        self.scram = ScramClient([mechanism.value], user, password)
        self.talk: ScramConversation = authenticator.scram(mechanism, HERE)

    async def first(self) -> bytes:
        answer = await self.talk.answer(self.scram.get_client_first().encode())
        assert answer is not None
        self.scram.set_server_first(answer.decode())
        return answer

    async def final(self, change: Callable[[str], str] = str) -> bytes | None:
        answer = await self.talk.answer(change(self.scram.get_client_final()).encode())
        if answer is not None:
            self.scram.set_server_final(answer.decode())  # the server proves itself, too
        return answer


@pytest.mark.parametrize("mechanism", Mechanism)
async def test_scram_authenticates_both_sides(stage: Stage, mechanism: Mechanism) -> None:
    """By the right password, and by no other."""
    client = Client(stage.authenticator, mechanism, "alice", PASSWORD)
    await client.first()
    assert client.talk.principal is None
    assert await client.final() is not None
    assert client.talk.principal == Principal("alice")
    wrong = Client(stage.authenticator, mechanism, "alice", "wrong horse")
    await wrong.first()
    assert await wrong.final() is None
    assert wrong.talk.principal is None
    assert stage.hashed == []


async def test_scram_of_older_librdkafka(stage: Stage) -> None:
    """It says its own random twice before the server's, which proves as much; without it nothing is proven."""
    for from_server in (True, False):
        client = Client(stage.authenticator, Mechanism.SHA_256, "alice", PASSWORD)
        await client.first()
        own = client.scram.c_nonce
        client.scram.nonce = own + (client.scram.nonce if from_server else own)
        assert (await client.final() is not None) == from_server


async def test_scram_does_not_reveal_which_users_exist(stage: Stage) -> None:
    """An unknown user gets a salt as well: the same one each time, also from the next process."""

    async def salt_of(user: str) -> list[str]:
        client = Client(stage.authenticator, Mechanism.SHA_256, user, "x" * 8)
        parts = (await client.first()).decode().split(",")[1:]
        assert await client.final() is None
        return parts

    assert await salt_of("nobody") == await salt_of("nobody") != await salt_of("somebody")
    assert len(await salt_of("nobody")) == len(await salt_of("alice"))
    assert [part[:2] for part in await salt_of("alice")] == ["s=", "i="]


async def test_a_replayed_scram_message_is_refused(stage: Stage) -> None:
    """The server's nonce is new in each conversation."""
    honest = Client(stage.authenticator, Mechanism.SHA_256, "alice", PASSWORD)
    first = honest.scram.get_client_first().encode()
    answer = await honest.talk.answer(first)
    assert answer is not None
    honest.scram.set_server_first(answer.decode())
    final = honest.scram.get_client_final().encode()
    assert await honest.talk.answer(final) is not None
    replay = stage.authenticator.scram(Mechanism.SHA_256, HERE)
    assert await replay.answer(first) is not None
    assert await replay.answer(final) is None
    assert replay.principal is None


@pytest.mark.parametrize(
    "messages",
    [
        [b"c=biws,r=abc,p=AAAA"],
        [b"n,,n=alice,r=abc", b"n,,n=alice,r=abc"],
        [b"p=tls-unique,,n=alice,r=abc"],
        [b"n,a=bob,n=alice,r=abc"],
        [b"n,,n=alice,r=abc,tokenauth=true"],
        [b"\xff\xfe"],
        [b""],
        [b"n,,n=,r=abc"],
        [b"n,,n=alice,r=" + b"x" * 10_000],
        [b"n,,m=x,n=alice,r=abc"],
    ],
)
async def test_scram_messages_out_of_order_or_malformed_end_it(stage: Stage, messages: list[bytes]) -> None:
    """Whatever comes, nobody is let in, and the conversation does not begin anew."""
    talk = stage.authenticator.scram(Mechanism.SHA_256, HERE)
    answers = [await talk.answer(message) for message in messages]
    assert answers[-1] is None
    assert talk.principal is None
    assert stage.security.metrics.failures["scram"] == 1


async def test_scram_fails_if_the_password_changes_meanwhile(stage: Stage) -> None:
    """What is proved is looked at as it is then; a user that is deleted meanwhile is not let in."""
    for change in (stage.security.users.set_password("alice", "another horse"), stage.security.users.delete("alice")):
        user = stage.security.users.get("alice")
        assert user is not None
        password = PASSWORD if not stage.pauses else "another horse"
        client = Client(stage.authenticator, Mechanism.SHA_256, "alice", password)
        await client.first()
        await change
        assert await client.final() is None
        assert client.talk.principal is None


async def log_in_by(stage: Stage, mechanism: Mechanism | None, password: str) -> Principal | None:
    if mechanism is None:
        return await stage.authenticator.password("alice", password, HERE)
    client = ScramClient([mechanism.value], "alice", password)
    talk = stage.authenticator.scram(mechanism, HERE)
    client.set_server_first((await talk.answer(client.get_client_first().encode())).decode())
    await talk.answer(client.get_client_final().encode())
    return talk.principal


@pytest.mark.parametrize("mechanism", [None, *Mechanism])
async def test_only_the_previous_password_is_refused_without_counting(stage: Stage, mechanism) -> None:
    for password in ("previous horse", "current horse", "current horse"):
        await stage.security.users.set_password("alice", password)
    await stage.security.users.load()
    for _ in range(LOGIN_FAILURES_OF_ADDRESS - 1):
        assert await stage.authenticator.token("a guess", HERE) is None

    for _ in range(3):
        assert await log_in_by(stage, mechanism, "previous horse") is None
    assert await log_in_by(stage, mechanism, PASSWORD) is None
    with pytest.raises(TooManyLogins):  # or the previous password could be guessed without a limit
        await log_in_by(stage, mechanism, "previous horse")


async def test_a_rotation_can_be_undone(stage: Stage) -> None:
    await stage.security.users.set_password("alice", "another horse")
    assert await log_in_by(stage, None, PASSWORD) is None
    await stage.security.users.set_password("alice", PASSWORD)
    assert await log_in_by(stage, None, PASSWORD) == Principal("alice")
    assert await log_in_by(stage, None, "another horse") is None
