"""How HTTP clients authenticate, and what anonymous clients are refused."""

import asyncio
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.unit.protocols.http.http_session import HttpStage, http_stage

from logmq.limits import HTTP_LOGINS_A_USER_MAX, LOGIN_FAILURES_OF_ADDRESS, LOGIN_REQUEST_SIZE_MAX
from logmq.protocols.http.routes import API_ROUTES

PASSWORD = "correct horse battery"
ALICE = ("alice", PASSWORD)
OWN = {"origin": "http://localhost"}
OPEN = {"GET /healthz", "GET /readyz", "POST /login", "POST /logout"}


@pytest.fixture
async def http(tmp_path: Path) -> AsyncIterator[HttpStage]:
    async with http_stage(tmp_path, authentication="required", superusers=("alice", "CN=admin")) as made:
        await made.context.security.users.add(*ALICE)
        yield made


async def log_in(http: HttpStage, password: str = PASSWORD, **given: Any) -> httpx2.Response:
    return await http.client.post("/login", json={"user": "alice", "password": password}, **{"headers": OWN, **given})


async def test_anonymous_requests_get_401(http: HttpStage) -> None:
    """The response lists the authentication schemes. Only the public calls are exempt."""
    for route in API_ROUTES:
        name = f"{route.call.method} {route.call.path}"
        answer = await http.client.request(route.call.method, route.call.path.replace("{", "").replace("}", ""))
        if name in OPEN:
            assert answer.status_code in {200, 204, 400}, name
            continue
        assert (answer.status_code, answer.json()["code"]) == (401, "NOT_AUTHENTICATED"), name
        assert answer.headers["www-authenticate"] == 'Basic realm="logmq", charset="UTF-8", Bearer realm="logmq"', name


async def test_only_the_console_page_is_public(http: HttpStage) -> None:
    """It is static and fetches its data separately. The API documentation needs a login."""
    assert (await http.client.get("/", headers={"accept": "text/html"})).status_code == 200
    for path in ("/docs", "/openapi.json", "/nowhere", "/v1/stream/x", "/console"):
        assert (await http.client.get(path)).status_code == 401


async def test_password_or_token_authenticates(http: HttpStage) -> None:
    """They are sent in the Authorization header, whose scheme is case-insensitive."""
    token = await http.context.security.tokens.create("alice", "nightly")
    ways: list[dict[str, Any]] = [{"auth": ALICE}, {"headers": {"authorization": f"bearer {token}"}}]
    for given in ways:
        answer = await http.client.get("/whoami", **given)
        assert answer.json()["principal"] == "User:alice"
    assert answer.json()["method"] == "token"


@pytest.mark.parametrize(
    "header",
    ["Basic", "Basic !", "Basic YWxpY2U=", "Basic /w==", "Bearer", "Bearer lmq_x", "Digest x", "Negotiate", ""],
)
async def test_invalid_authorization_header_gets_401(http: HttpStage, header: str) -> None:
    answer = await http.client.get("/topics", headers={"authorization": header})
    assert answer.status_code == 401
    assert answer.headers["www-authenticate"]


async def test_wrong_passwords_and_unknown_users_look_alike(http: HttpStage) -> None:
    """Both get the same response, also from /login, and it does not repeat the credentials."""
    answers = [await http.client.get("/topics", auth=auth) for auth in (("alice", "wrong-one"), ("bob", PASSWORD))]
    answers += [
        await http.client.post("/login", json={"user": user, "password": "wrong-one"}) for user in ("alice", "bob")
    ]
    assert {(each.status_code, each.text) for each in answers} == {(401, answers[0].text)}
    assert "wrong-one" not in answers[0].text


async def test_browsers_get_no_basic_challenge(http: HttpStage) -> None:
    """The browser would open its own dialog on top of the console's login form."""
    answer = await http.client.get("/topics", headers={"sec-fetch-mode": "cors", "sec-fetch-site": "same-origin"})
    assert answer.headers["www-authenticate"] == 'Bearer realm="logmq"'


@pytest.mark.parametrize("name", ["token", "access_token", "password", "TOKEN", "api_key"])
async def test_secrets_in_the_url_are_refused(http: HttpStage, name: str) -> None:
    """It does not matter whether they are valid, because URLs end up in logs."""
    token = await http.context.security.tokens.create("alice", "nightly")
    ways: list[dict[str, Any]] = [{}, {"auth": ALICE}]
    for given in ways:
        answer = await http.client.get("/topics", params={"search": "x", name: token}, **given)
        assert (answer.status_code, answer.json()["code"]) == (400, "SECRET_IN_URL")
        assert token not in answer.text


# -- logins of the console -------------------------------------------------------------------------------------------


async def test_login_cookie_is_hidden_from_scripts_and_other_sites(http: HttpStage) -> None:
    """With it, the console has the rights of its user."""
    answer = await log_in(http)
    assert (answer.status_code, answer.json()["method"]) == (200, "cookie")
    cookie = answer.headers["set-cookie"]
    assert all(part in cookie for part in ("HttpOnly", "SameSite=Strict", "Path=/", "Max-Age=43200"))
    assert "Secure" not in cookie
    assert PASSWORD not in cookie
    who = (await http.client.get("/whoami")).json()
    assert (who["principal"], who["method"]) == ("User:alice", "cookie")
    assert who["expires_ms"] == http.clock.now_ms() + 12 * 3600 * 1000
    assert (await http.client.post("/topics", json={"name": "t"}, headers=OWN)).status_code == 201


async def test_login_cookie_is_secure_over_tls(http: HttpStage) -> None:
    """This also holds behind a proxy that terminates TLS, which the Origin header reveals."""
    answer = await log_in(http, headers={"origin": "https://localhost"})
    assert answer.headers["set-cookie"].startswith("__Host-logmq-")
    assert "; Secure" in answer.headers["set-cookie"]


async def new_cookie(http: HttpStage, **headers: str) -> str:
    """Log in, and return the cookie as a browser would send it."""
    answer = await log_in(http, headers=OWN | headers)
    http.client.cookies.clear()
    return answer.headers.get_list("set-cookie")[0].partition(";")[0]


async def status_with(http: HttpStage, *cookies: str, **headers: str) -> int:
    return (await http.client.get("/whoami", headers={"cookie": "; ".join(cookies), **headers})).status_code


async def test_a_login_with_tls_replaces_the_cookie_from_before(http: HttpStage) -> None:
    old = await new_cookie(http)
    answer = await log_in(http, headers={"origin": "https://localhost", "cookie": old})
    new, removal = [one.partition(";")[0] for one in answer.headers.get_list("set-cookie")]
    assert removal == old.partition("=")[0] + "="
    assert [await status_with(http, *cookies) for cookies in ([old, new], [new, old], [old])] == [200, 200, 401]


async def test_the_cookie_of_a_broker_under_another_path_does_not_hide_the_login(http: HttpStage) -> None:
    own = await new_cookie(http, **{"x-forwarded-prefix": "/staging"})
    other = own.partition("=")[0] + "=other"
    assert [await status_with(http, *cookies) for cookies in ([own, other], [other, own])] == [200, 200]
    split = await http.client.get("/whoami", headers=[("cookie", other), ("cookie", own), ("cookie", "a")])
    assert split.json()["expires_ms"]


async def test_a_logout_ends_every_login_of_the_browser(http: HttpStage) -> None:
    cookies = [await new_cookie(http), await new_cookie(http), await new_cookie(http, origin="https://localhost")]
    await http.client.post("/logout", headers={"origin": "https://localhost", "cookie": "; ".join(cookies)})
    assert [await status_with(http, cookie) for cookie in cookies] == [401] * 3


async def test_containers_with_the_same_inner_port_have_cookies_of_their_own(http: HttpStage) -> None:
    for host in ("localhost:8081", "localhost:8082"):
        cookie = await new_cookie(http, host=host, origin=f"http://{host}")
        assert cookie.startswith(f"logmq-{host[-4:]}=")
        assert await status_with(http, cookie, host=host) == 200


async def test_cookie_does_not_authorize_changes_from_other_origins(http: HttpStage) -> None:
    """This covers other sites, requests without an Origin, and origins allowed by CORS."""
    await log_in(http)
    given: list[dict[str, str]] = [
        {"origin": "http://evil.example"},
        {"sec-fetch-site": "same-site"},
        {},
        {"origin": "null"},
    ]
    for headers in given:
        answer = await http.client.post("/topics", json={"name": "t"}, headers=headers)
        assert (answer.status_code, answer.json()["code"]) == (403, "CROSS_SITE")
    assert (await http.client.get("/topics")).status_code == 200


async def test_login_expires_on_time(http: HttpStage) -> None:
    await log_in(http)
    http.clock.seconds += 12 * 3600 - 1
    assert (await http.client.get("/topics")).status_code == 200
    http.clock.seconds += 1
    assert (await http.client.get("/topics")).status_code == 401


async def test_a_login_ends_with_a_logout(http: HttpStage) -> None:
    """The cookie is removed, and a copy of it no longer works."""
    await log_in(http)
    kept = dict(http.client.cookies)
    answer = await http.client.post("/logout", headers=OWN)
    assert answer.status_code == 204
    assert "Max-Age=0" in answer.headers["set-cookie"]
    http.client.cookies.update(kept)
    assert (await http.client.get("/topics")).status_code == 401
    assert (await http.client.post("/logout", headers=OWN)).status_code == 204


async def test_login_ends_when_its_password_changes_or_its_user_is_deleted(http: HttpStage) -> None:
    """Changing a leaked password therefore logs the intruder out."""
    users = http.context.security.users
    await log_in(http)
    await users.set_password("alice", "another battery")
    assert (await http.client.get("/topics")).status_code == 401
    await log_in(http, "another battery")
    assert (await http.client.get("/topics")).status_code == 200
    await http.context.security.delete_user("alice")
    assert (await http.client.get("/topics")).status_code == 401


async def test_logins_are_bounded(http: HttpStage) -> None:
    """Beyond the limit, a user's oldest login ends."""
    await log_in(http)
    first = dict(http.client.cookies)
    for _ in range(HTTP_LOGINS_A_USER_MAX):
        http.client.cookies.clear()  # else each login ends the one before
        await log_in(http)
    assert len(http.context.logins) == HTTP_LOGINS_A_USER_MAX
    http.client.cookies.clear()
    http.client.cookies.update(first)
    assert (await http.client.get("/topics")).status_code == 401


async def test_failed_logins_are_throttled(http: HttpStage) -> None:
    """Beyond the limit per minute, passwords are not checked. The audit log has the claimed user, but no password."""
    attempts = [log_in(http, "wrong-password") for _ in range(LOGIN_FAILURES_OF_ADDRESS + 1)]
    statuses = [answer.status_code for answer in await asyncio.gather(*attempts)]
    assert set(statuses) == {401, 429}
    refused = await log_in(http)
    assert (refused.status_code, refused.headers["retry-after"]) == (429, "60")


async def test_login_body_size_is_limited(http: HttpStage) -> None:
    """Clients that have not logged in cannot make the broker hold and hash megabytes."""
    for said in ({}, {"transfer-encoding": "chunked"}):
        refused = await log_in(http, "x" * LOGIN_REQUEST_SIZE_MAX, headers=OWN | said)
        assert (refused.status_code, refused.json()["detail"]) == (
            413,
            "The body is larger than 65536 bytes, the limit before logging in",
        )
    records = {"records": [{"value": "x" * LOGIN_REQUEST_SIZE_MAX}]}
    assert (await http.client.post("/topics/t/records", json=records, auth=ALICE)).status_code == 200


async def test_logins_are_in_the_audit_log(http: HttpStage, caplog: pytest.LogCaptureFixture) -> None:
    """Both successful and failed logins are recorded, without their passwords."""
    caplog.set_level(logging.INFO, "logmq.audit")
    await log_in(http, "wrong-password")
    await log_in(http)
    lines = [(each.getMessage(), vars(each)["outcome"], vars(each)["principal"]) for each in caplog.records]
    assert lines == [("login", "refused", "User:alice"), ("login", "done", "User:alice")]
    assert "wrong-password" not in caplog.text
    assert PASSWORD not in caplog.text


async def test_login_is_refused_if_authentication_is_off(tmp_path: Path) -> None:
    """Every client is anonymous then."""
    async with http_stage(tmp_path) as made:
        assert (await log_in(made)).json()["code"] == "AUTHENTICATION_OFF"
        who = (await made.client.get("/whoami")).json()
        assert (who["principal"], who["method"], who["expires_ms"]) == ("User:ANONYMOUS", None, None)
        assert {"alter", "alter_configs", "create"} < set(who["operations"])


async def test_metrics_can_be_public(tmp_path: Path) -> None:
    """With metrics_public, a scraper needs no password, and has access to nothing else."""
    async with http_stage(tmp_path, authentication="required", metrics_public=True) as made:
        assert (await made.client.get("/metrics")).status_code == 200
        assert (await made.client.get("/topics")).status_code == 401


# -- users, tokens and quotas ----------------------------------------------------------------------------------------


async def test_users_are_created_listed_and_deleted(http: HttpStage) -> None:
    """No response contains a password."""
    made = await http.client.post("/users", json={"user": "bob", "password": "bobs password"}, auth=ALICE)
    assert (made.status_code, made.json()["user"]) == (201, "bob")
    shown = await http.client.get("/users", auth=ALICE)
    assert [each["user"] for each in shown.json()["users"]] == ["alice", "bob"]
    assert "password" not in shown.text
    assert (await http.client.get("/whoami", auth=("bob", "bobs password"))).status_code == 200
    assert (await http.client.delete("/users/bob", auth=ALICE)).status_code == 204
    assert (await http.client.get("/whoami", auth=("bob", "bobs password"))).status_code == 401
    short = await http.client.post("/users", json={"user": "bob", "password": "short"}, auth=ALICE)
    assert (short.status_code, "short" in short.json()["detail"]) == (400, False)


async def test_own_password_and_tokens_need_no_right(http: HttpStage) -> None:
    """A user can change these, but cannot see the tokens of others."""
    await http.context.security.users.add("bob", "bobs password")
    bob: dict[str, Any] = {"auth": ("bob", "bobs password")}
    assert (await http.client.get("/users", **bob)).status_code == 403
    assert (await http.client.post("/tokens", json={"user": "alice", "name": "x"}, **bob)).status_code == 403
    made = await http.client.post("/tokens", json={"user": "bob", "name": "x"}, **bob)
    assert made.json()["token"].startswith("lmq_")
    await http.context.security.tokens.create("alice", "hers")
    shown = await http.client.get("/tokens", **bob)
    assert [each["user"] for each in shown.json()["tokens"]] == ["bob"]
    assert "lmq_" not in shown.text
    assert (await http.client.delete("/tokens/bob/x", **bob)).status_code == 204
    changed = await http.client.put("/users/bob/password", json={"password": "another password"}, **bob)
    assert changed.status_code == 204
    assert (await http.client.get("/whoami", **bob)).status_code == 401


async def test_token_cannot_create_tokens_or_change_the_password(http: HttpStage) -> None:
    """Someone who finds a short-lived token must not be able to keep access to the account."""
    await http.context.security.users.add("bob", "bobs password")
    token = await http.context.security.tokens.create("bob", "short")
    bob: dict[str, Any] = {"headers": {"authorization": f"bearer {token}"}}
    assert (await http.client.post("/tokens", json={"user": "bob", "name": "x"}, **bob)).status_code == 403
    stolen = await http.client.put("/users/bob/password", json={"password": "another password"}, **bob)
    assert stolen.status_code == 403
    assert (await http.client.get("/tokens", **bob)).status_code == 200


async def test_quotas_are_set_and_removed(http: HttpStage) -> None:
    """This applies to a user's quota and to the default. A rate of zero is refused."""
    assert (await http.client.put("/quotas/users/bob", json={"produce": 1000}, auth=ALICE)).status_code == 204
    assert (await http.client.put("/quotas/default", json={"fetch": 5}, auth=ALICE)).status_code == 204
    assert (await http.client.get("/quotas", auth=ALICE)).json() == {
        "default": {"produce": None, "fetch": 5},
        "users": [{"user": "bob", "produce": 1000, "fetch": None}],
    }
    zero = await http.client.put("/quotas/users/bob", json={"produce": 0}, auth=ALICE)
    assert (zero.status_code, zero.json()["code"]) == (400, "INVALID_QUOTA")
    assert "1 or more" in zero.json()["detail"]
    for path in ("/quotas/users/bob", "/quotas/default"):
        assert (await http.client.delete(path, auth=ALICE)).status_code == 204
    assert (await http.client.get("/quotas", auth=ALICE)).json() == {
        "default": {"produce": None, "fetch": None},
        "users": [],
    }
