"""The URL for webhooks stores any request as one record."""

import gzip
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.unit.protocols.http.http_session import HttpStage, http_stage

from logmq.wire.acl import parse_rule

URL = "/topics/hooks/webhook"


async def stored_headers(http: HttpStage) -> list[list[tuple[str, str]]]:
    records = (await http.read("hooks"))["records"]
    return [[(each["name"], each["value"]) for each in record["headers"]] for record in records]


@pytest.mark.parametrize(
    ("kind", "body"),
    [
        ("application/json; charset=utf-8", b'\xef\xbb\xbf{\r\n "action": "opened",  "value": 1.10}\n'),
        ("application/json", b"{not JSON"),
        ("application/x-ndjson", b"{}\n{}\n"),
        ("application/x-www-form-urlencoded", b"command=%2Fdeploy&text=a+b"),
        ("multipart/form-data; boundary=x", b"--x\r\n\r\n\xff\0\r\n--x--\r\n"),
        ("text/plain", b""),
    ],
)
async def test_any_body_is_stored_unchanged_with_its_type(http: HttpStage, kind: str, body: bytes) -> None:
    """Signatures are over these bytes. The answer is an empty 200, whatever the sender accepts."""
    answer = await http.client.post(URL, content=body, headers={"content-type": kind, "accept": "application/xml"})
    assert (answer.status_code, answer.content, answer.headers["logmq-offset"]) == (200, b"", "0")
    assert (await http.client.get("/topics/hooks/records/0")).content == body
    assert await stored_headers(http) == [[("content-type", kind)]]


async def test_a_compressed_body_is_stored_unchanged_with_its_encoding(http: HttpStage) -> None:
    body = gzip.compress(b"{}")
    assert (await http.client.post(URL, content=body, headers={"content-encoding": "gzip"})).status_code == 200
    assert (await http.client.get("/topics/hooks/records/0")).content == body
    assert await stored_headers(http) == [[("content-encoding", "gzip")]]


async def test_parameters_of_the_sender_are_stored_without_secrets(http: HttpStage) -> None:
    """They may be repeated, and need not be UTF-8."""
    query = "id=1&headers=X-Event&id=%FF&token=ours&flag&%74oken2=a+b&API_KEY=theirs"
    assert (await http.client.post(f"{URL}?{query}", content=b"x", headers={"x-event": "push"})).status_code == 200
    assert await stored_headers(http) == [[("x-event", "push"), ("logmq-query", "id=1&id=%FF&flag&%74oken2=a+b")]]


async def test_a_plain_topic_refuses_a_webhook_that_is_more_than_its_body(http: HttpStage) -> None:
    await http.client.post("/topics", json={"name": "hooks", "format": "plain"})
    for query, headers in [("?id=1", {}), ("", {"content-encoding": "br"})]:
        refusal = await http.client.post(URL + query, content=b"x", headers=headers)
        assert (refusal.is_client_error, "logmq topic convert hooks" in refusal.text) == (True, True)

    assert (await http.client.post(URL, json={})).status_code == 200
    assert await stored_headers(http) == [[]]


async def test_a_webhook_makes_an_unused_topic_a_batch_topic(http: HttpStage) -> None:
    await http.broker.topics.create("hooks", format=None)
    await http.client.post(URL, content=b"x")
    await http.client.post(f"{URL}?headers=X-Signature", json={}, headers={"x-signature": "7"})
    assert await stored_headers(http) == [[], [("content-type", "application/json"), ("x-signature", "7")]]


async def test_only_the_chosen_headers_are_stored(http: HttpStage) -> None:
    sent = [("X-Event", "push"), ("X-Event", "tag"), ("X-Other", "1"), ("Authorization", "Bearer x"), ("Cookie", "a=b")]
    await http.client.post(f"{URL}?headers=X-Event,x-event,X-Missing", content=b"x", headers=sent)
    assert await stored_headers(http) == [[("x-event", "push"), ("x-event", "tag")]]


@pytest.mark.parametrize(
    "query", ["headers=a,%20Authorization", "headers=Proxy-Authorization", "dedup_header=COOKIE", "headers=*"]
)
async def test_credentials_and_wildcards_cannot_be_chosen(http: HttpStage, query: str) -> None:
    answer = await http.client.post(f"{URL}?{query}", content=b"x")
    assert (answer.status_code, answer.json()["field"]) == (400, query.partition("=")[0])
    assert (await http.client.get("/topics/hooks")).status_code == 404


async def test_a_repeated_delivery_is_one_job(http: HttpStage) -> None:
    """Deliveries without an id are all kept, and an id that is too long is hashed."""
    long_id = "x" * 300
    for delivery in ("a", "a", "", "", long_id, long_id):
        answer = await http.client.post(f"{URL}?dedup_header=X-Id", content=b"x", headers={"x-id": delivery})
        assert answer.status_code == 200
    assert (await stored_headers(http))[-1] == [("logmq-job-dedup-id", hashlib.sha256(long_id.encode()).hexdigest())]

    await http.client.put("/groups/g/queues/hooks")
    jobs = (await http.client.get("/groups/g/queues/hooks/jobs?state=ready")).json()["jobs"]
    assert [job["id"] for job in jobs] == ["0-0", "0-2", "0-3", "0-4"]


async def test_slack_gets_its_challenge_back(http: HttpStage) -> None:
    signed = {"x-slack-signature": "v0=00"}
    challenge = {"type": "url_verification", "challenge": "abc", "token": "t"}
    assert (await http.client.post(URL, json=challenge, headers=signed)).text == "abc"
    assert (await http.client.post(URL, json=challenge)).text == ""
    assert (await http.client.post(URL, data={"command": "/deploy"}, headers=signed)).text == ""


async def test_size_limit_and_cross_site_protection_apply(http: HttpStage) -> None:
    assert (await http.client.post(URL, content=b"x" * (2**20 + 1))).status_code == 413
    assert (await http.client.post(URL, headers={"origin": "https://other.example"})).status_code == 403
    assert "http_allowed_hosts" in (await http.client.post(URL, headers={"host": "hooks.example.com"})).text


@pytest.mark.parametrize("body", [{"action": "opened"}, [{"event": "open"}]])
async def test_foreign_json_sent_as_records_is_told_of_this_url(http: HttpStage, body: object) -> None:
    assert "/topics/{topic}/webhook" in (await http.post("hooks", body)).json()["detail"]


# -- a token in the URL ------------------------------------------------------------------------------------------------


@pytest.fixture
async def secured(tmp_path: Path) -> AsyncIterator[HttpStage]:
    async with http_stage(tmp_path, authentication="required", superusers=("root",)) as made:
        for user in ("root", "sender"):
            await made.context.security.users.add(user, "correct horse battery")
        rules = [f"allow User:sender {operation} topic:hooks" for operation in ("write", "create")]
        await made.context.security.rules.add(map(parse_rule, rules))
        yield made


async def test_a_token_in_the_url_works_only_for_webhooks(secured: HttpStage) -> None:
    """It has the rights of its user, and takes precedence over a header of the sender's own."""
    token = {"token": await secured.context.security.tokens.create("sender", "hook")}
    post = secured.client.post
    assert (await post(URL, params=token, headers={"authorization": "Bearer theirs"})).status_code == 200
    assert (await post("/topics/other/webhook", params=token)).status_code == 403
    assert (await post(URL)).status_code == 401
    assert (await post(URL, params={"token": "lmq_wrong"})).status_code == 401

    assert (await post("/topics/hooks/records", params=token)).json()["code"] == "SECRET_IN_URL"
    assert (await secured.client.get(URL, params=token)).json()["code"] == "SECRET_IN_URL"


async def test_a_token_that_can_read_the_topic_is_refused_in_the_url(secured: HttpStage) -> None:
    token = await secured.context.security.tokens.create("root", "hook")
    answer = await secured.client.post(URL, params={"token": token})
    assert (answer.status_code, answer.json()["code"]) == (400, "SECRET_IN_URL")
    assert token not in answer.text
