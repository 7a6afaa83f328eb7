"""Long-running requests end when the console login or the token that started them ends."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import HTTPConnection
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, HttpStage, http_stage, running
from tests.unit.protocols.http.live_session import KeptOutput

from logmq.limits import HTTP_LOGINS_A_USER_MAX
from logmq.protocols.http.access.sessions import authenticate
from logmq.protocols.http.app import make_app
from logmq.protocols.http.live.events import SERVER_SENT_EVENTS
from logmq.protocols.http.live.hub import Hub, Selection
from logmq.protocols.http.live.positions import at_offset
from logmq.protocols.http.live.subscription import LiveSubscription
from logmq.protocols.http.records.stored_records import RecordView

PASSWORD = "correct horse battery"
LIFETIME_MS = 60_000
OWN = {"origin": "http://localhost"}


@pytest.fixture
async def http(tmp_path: Path) -> AsyncIterator[HttpStage]:
    settings: dict[str, Any] = {"login_lifetime_ms": LIFETIME_MS, "superusers": ("alice", "CN=admin")}
    async with http_stage(tmp_path, authentication="required", **settings) as made:
        await made.context.security.users.add("alice", PASSWORD)
        basic: Any = {"auth": ("alice", PASSWORD)}
        assert (await made.client.post("/topics/orders/records", json={"value": "one"}, **basic)).status_code == 200
        assert (await made.client.put("/streams/events", content=b"", **basic)).status_code == 201
        yield made
        made.context.stopping.set()


def request(path: str, query: str, headers: dict[str, str]) -> Client:
    """A GET at the address that logins are made at, which the cookie's name holds."""
    client = Client("GET", path, query, headers)
    client.scope["server"] = ("localhost", None)
    return client


async def cookie(http: HttpStage) -> dict[str, str]:
    """Log in; what a page of the console sends from then on."""
    answer = await http.client.post("/login", json={"user": "alice", "password": PASSWORD}, headers=OWN)
    assert answer.status_code == 200
    ((name, value),) = answer.cookies.items()
    http.client.cookies.clear()  # else the next login ends this one
    return {"cookie": f"{name}={value}", **OWN}


async def token(http: HttpStage) -> dict[str, str]:
    """What a program sends that has a token for a minute."""
    expires_ms = http.clock.now_ms() + LIFETIME_MS
    text = await http.context.security.tokens.create("alice", "ci", expires_ms)
    return {"authorization": f"Bearer {text}"}


async def log_out(http: HttpStage, headers: dict[str, str]) -> None:
    assert (await http.client.post("/logout", headers=headers)).status_code == 204


async def pass_time(http: HttpStage, _: dict[str, str]) -> None:
    http.clock.ms += LIFETIME_MS
    http.clock.seconds += LIFETIME_MS / 1000


async def change_password(http: HttpStage, _: dict[str, str]) -> None:
    await http.context.security.users.set_password("alice", "another battery")


async def log_in_too_often(http: HttpStage, _: dict[str, str]) -> None:
    for _number in range(HTTP_LOGINS_A_USER_MAX):
        await cookie(http)


async def revoke(http: HttpStage, _: dict[str, str]) -> None:
    await http.context.security.tokens.revoke("alice", "ci")


async def replace_token(http: HttpStage, _: dict[str, str]) -> None:
    await http.context.security.tokens.revoke("alice", "ci")
    await token(http)


async def delete_user(http: HttpStage, _: dict[str, str]) -> None:
    await http.context.security.delete_user("alice")


Begin = Callable[[HttpStage], Awaitable[dict[str, str]]]
Finish = Callable[[HttpStage, dict[str, str]], Awaitable[None]]
ENDS = [
    (cookie, log_out),
    (cookie, pass_time),
    (cookie, change_password),
    (cookie, log_in_too_often),
    (cookie, delete_user),
    (token, pass_time),
    (token, revoke),
    (token, replace_token),
    (token, delete_user),
]


@pytest.mark.parametrize(("begin", "finish"), ENDS)
async def test_a_live_stream_ends(http: HttpStage, begin: Begin, finish: Finish) -> None:
    """It ends with a problem at the next check of the login, and later records are not sent."""
    headers, context = await begin(http), http.context
    client = request("/topics/orders/stream", "", headers)
    session = context.security.session("http", "127.0.0.1")
    await authenticate(HTTPConnection(client.scope), session, context.security.authenticator, context.logins)
    hub, topic, output = Hub(context), context.broker.topics.get("orders"), KeptOutput()
    wanted = Selection(topic, None, RecordView(), None, SERVER_SENT_EVENTS)
    start = await at_offset(context, topic, None, "earliest")
    async with LiveSubscription(context, session, hub, wanted, start, output) as subscription:
        await output.holds(1)
        context.security.sessions.check()
        await asyncio.sleep(0)
        assert not subscription.ended.done()
        await finish(http, headers)
        context.security.sessions.check()
        await asyncio.wait_for(subscription.ended, 30)
    assert output.events[-1].data["code"] == "NOT_AUTHENTICATED"
    assert "User:alice" in output.events[-1].data["detail"]
    hub.stopping.cancel()


@pytest.mark.parametrize(("begin", "finish"), [(cookie, log_out), (token, revoke)])
@pytest.mark.parametrize("live", ["long-poll", "sse"])
async def test_a_durable_stream_ends(http: HttpStage, begin: Begin, finish: Finish, live: str) -> None:
    """A reader that is waiting for more data is told at once."""
    headers, context = await begin(http), http.context
    client = request("/streams/events", f"offset=now&live={live}", headers)
    async with running(client, make_app(context)) as task:
        await eventually(lambda: http.broker.waits > 0)
        await finish(http, headers)
        assert not task.done()
        context.security.sessions.check()
        await asyncio.wait_for(task, 30)
    assert b"NOT_AUTHENTICATED" in client.body


async def test_a_search_ends(http: HttpStage) -> None:
    """Before its next slice."""
    headers, context = await token(http), http.context
    client = request("/topics/orders/search", "query=one", headers)
    reading, go_on = asyncio.Event(), asyncio.Event()
    refresh = http.broker.broker.refresh_bounds

    async def held(partitions: Any) -> None:
        reading.set()
        await go_on.wait()
        await refresh(partitions)

    http.broker.broker.refresh_bounds = held  # type: ignore[method-assign]
    async with running(client, make_app(context)) as task:
        await asyncio.wait_for(reading.wait(), 30)
        await revoke(http, headers)
        context.security.sessions.check()
        go_on.set()
        await asyncio.wait_for(task, 30)
    assert b"NOT_AUTHENTICATED" in client.body
    assert b"event: match" not in client.body


async def test_an_upload_ends(http: HttpStage) -> None:
    """The records stored so far stay, and the response says how many they are."""
    headers, context = await token(http), http.context
    kind = {"content-type": "application/x-ndjson"}
    client = Client("POST", "/topics/orders/records", headers={**headers, **kind})
    async with running(client, make_app(context)) as task:
        client.send(b'{"value": "two"}\n')
        await eventually(lambda: len(http.broker.appends) == 3)  # two of them are the fixture's
        await revoke(http, headers)
        context.security.sessions.check()
        client.send(b'{"value": "three"}\n', more=False)
        await asyncio.wait_for(task, 30)
    assert client.status == 401
    assert b'"stored":1' in client.body
