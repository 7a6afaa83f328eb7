"""What caches and other sites' pages may keep and see of an answer (RFC 9110 and 9111, the Fetch standard)."""

from pathlib import Path

import pytest
from tests.unit.protocols.http.http_session import HttpStage, http_stage

TEXT = {"Content-Type": "text/plain"}
BYTES = {"Content-Type": "application/octet-stream"}
ALICE = ("alice", "correct horse battery")


@pytest.mark.parametrize("path", ["/streams/s", "/openapi.json", "/docs", "/docs/style.css"])
@pytest.mark.parametrize("known", ["*", " * ", "{}", 'W/{}, "other"'])
async def test_matching_etag_gets_304(http: HttpStage, path: str, known: str) -> None:
    """`*` matches any tag (RFC 9110, 13.1.2)."""
    await http.client.put("/streams/s", headers=TEXT, content=b"hello")
    tag = (await http.client.get(path)).headers["etag"]
    answer = await http.client.get(path, headers={"If-None-Match": known.format(tag)})
    assert (answer.status_code, answer.content, answer.headers["etag"]) == (304, b"", tag)


async def test_etag_may_be_in_a_repeated_header(http: HttpStage) -> None:
    """Lines of the same header are one list."""
    tag = (await http.client.get("/docs")).headers["etag"]
    answer = await http.client.get("/docs", headers=[("If-None-Match", '"other"'), ("If-None-Match", tag)])
    assert answer.status_code == 304


@pytest.mark.parametrize(
    ("accepted", "packed"),
    [
        ("gzip", True),
        ("br, GZIP;q=0.5", True),
        ("*", True),
        ("gzip;q=0", False),
        ("gzip; q=0.000, *", False),
        ("*;q=0", False),
        ("identity", False),
        ("xgzip", False),
        ("", False),
    ],
)
async def test_compression_follows_accept_encoding(http: HttpStage, accepted: str, packed: bool) -> None:
    """A weight of zero excludes an encoding (RFC 9110, 12.4.2)."""
    answer = await http.client.get("/", headers={"Accept": "text/html", "Accept-Encoding": accepted})
    assert answer.status_code == 200
    assert answer.headers.get("content-encoding") == ("gzip" if packed else None)


async def test_client_that_refuses_html_gets_the_list_of_calls(http: HttpStage) -> None:
    """Weights also apply to the type of the front page."""
    answer = await http.client.get("/", headers={"Accept": "text/html;q=0, text/plain"})
    assert answer.headers["content-type"].startswith("text/plain")


async def test_authenticated_responses_are_not_cached(tmp_path: Path) -> None:
    """The next user of the browser could otherwise see them without a login."""
    async with http_stage(tmp_path, authentication="required", superusers=("alice",)) as http:
        await http.context.security.users.add(*ALICE)
        await http.client.put("/streams/s", headers=TEXT, content=b"hello", auth=ALICE)
        for query in ({}, {"offset": "-1", "live": "long-poll"}):
            answer = await http.client.get("/streams/s", params=query, auth=ALICE)
            assert (answer.text, answer.headers["cache-control"]) == ("hello", "no-store")
        known = {"If-None-Match": answer.headers["etag"]}
        answer = await http.client.get("/streams/s", headers=known, auth=ALICE)
        assert (answer.status_code, answer.headers["cache-control"]) == (304, "no-store")


async def test_anonymous_responses_may_be_cached(http: HttpStage) -> None:
    """A proxy must not serve them to clients that authenticate."""
    await http.client.put("/streams/s", headers=TEXT, content=b"hello")
    for query in ({}, {"offset": "-1", "live": "long-poll"}):
        answer = await http.client.get("/streams/s", params=query)
        assert answer.headers["cache-control"].startswith("private, max-age=60")
        assert answer.headers["vary"] == "Authorization, Cookie"


async def test_cors_exposes_all_durable_stream_headers(tmp_path: Path) -> None:
    """Clients in a browser therefore work like any others."""
    async with http_stage(tmp_path, http_allowed_origins=("https://app.example",)) as http:
        http.client.headers["origin"] = "https://app.example"
        producer = {"Producer-Id": "p", "Producer-Epoch": "1"}
        answers = [
            await http.client.put("/streams/s", headers=BYTES | {"Stream-TTL": "60"}, content=b"a"),
            await http.client.put("/streams/t", headers=BYTES | {"Stream-Expires-At": "2100-01-01T00:00:00Z"}),
            await http.client.post("/streams/s", headers=BYTES | producer | {"Producer-Seq": "0"}, content=b"b"),
            await http.client.post("/streams/s", headers=BYTES | producer | {"Producer-Seq": "7"}, content=b"b"),
            await http.client.post("/streams/s", headers={"Stream-Closed": "true"}),
            await http.client.head("/streams/s"),
            await http.client.head("/streams/t"),
            await http.client.get("/streams/s"),
            await http.client.get("/streams/s", params={"offset": "-1", "live": "long-poll"}),
            await http.client.get("/streams/s", params={"offset": "-1", "live": "sse"}),
        ]
        said = {name for answer in answers for name in answer.headers if name.startswith(("stream-", "producer-"))}
        exposed = answers[0].headers["access-control-expose-headers"].lower().split(", ")
        assert len(said) >= 11
        assert said <= set(exposed)
