"""Links and cookies behind a proxy. console/tests/browser/proxy.test.ts has a real one."""

import pytest
from tests.unit.protocols.http.http_session import HttpStage

PROXIED = {"X-Forwarded-Prefix": "/ops/logmq/", "X-Forwarded-Proto": "https"}
BASE = "https://localhost/ops/logmq"


async def test_links_lead_through_the_proxy(http: HttpStage) -> None:
    topic = await http.client.post("/topics", json={"name": "orders"}, headers=PROXIED)
    assert topic.headers["location"] == "/ops/logmq/topics/orders"
    stream = await http.client.put("/streams/chat", headers=PROXIED)
    assert stream.headers["location"] == f"{BASE}/streams/chat"

    for path in ("/", "/docs", "/v3/clusters"):
        text = (await http.client.get(path, headers=PROXIED)).text
        assert f"{BASE}/" in text
        assert "http://localhost/" not in text
    assert (await http.client.get("/openapi.json", headers=PROXIED)).json()["servers"][0]["url"] == "/ops/logmq/"


@pytest.mark.parametrize("prefix", ["//elsewhere.example", "logmq", '/"><script>', "/a; Domain=example.com"])
async def test_a_prefix_that_is_no_plain_path_is_ignored(http: HttpStage, prefix: str) -> None:
    topic = await http.client.post("/topics", json={"name": "orders"}, headers={"X-Forwarded-Prefix": prefix})
    assert topic.headers["location"] == "/topics/orders"


async def test_a_secure_cookie_for_a_path_has_a_name_that_browsers_accept(http: HttpStage) -> None:
    answer = await http.client.post("/logout", headers={**PROXIED, "Origin": "https://localhost"})
    assert answer.headers["set-cookie"].startswith("__Secure-logmq")
    assert "; Path=/ops/logmq/;" in answer.headers["set-cookie"]
