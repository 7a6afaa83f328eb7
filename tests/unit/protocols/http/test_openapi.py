"""The broker's own API documentation is complete, matches the types, and is safe to show in a browser."""

import json
import re
from collections.abc import Iterator
from html.parser import HTMLParser
from typing import Any

import msgspec
import pytest
from tests.unit.protocols.http.http_session import HttpStage

from logmq.protocols.http.calls.api_route import ApiRoute
from logmq.protocols.http.description.examples import EXAMPLES
from logmq.protocols.http.description.manual import curl_line, manual_of
from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.routes import API_ROUTES

DOCUMENT = openapi_of(API_ROUTES)
CALLS = [pytest.param(each, id=f"{each.call.method} {each.call.path}") for each in API_ROUTES]


def nodes(node: Any) -> Iterator[Any]:
    """Every object of a document."""
    if isinstance(node, dict):
        yield node
    for each in node.values() if isinstance(node, dict) else node if isinstance(node, list) else ():
        yield from nodes(each)


@pytest.mark.parametrize("route", CALLS)
def test_each_call_is_described(route: ApiRoute) -> None:
    """With its parameters, its body, its answers and, for anything else, problem documents."""
    call = DOCUMENT["paths"][route.call.path][route.call.method.lower()]
    assert call["summary"] == route.summary
    assert call["description"].endswith(".")
    assert "as `" not in call["description"]
    in_path = [each["name"] for each in call["parameters"] if each["in"] == "path"]
    assert in_path == re.findall(r"\{(\w+)\}", route.call.path)
    in_query = {each["name"] for each in call["parameters"] if each["in"] == "query"}
    assert in_query == {
        field.encode_name for field in (msgspec.structs.fields(route.call.query) if route.call.query else ())
    }
    if route.call.body is not None:
        assert tuple(call["requestBody"]["content"]) == route.body_types
    answer = call["responses"][str(route.status)]
    assert tuple(answer.get("content", ())) == (() if route.status == 204 else route.answer_types)
    assert {str(status) for status in route.problems} <= set(call["responses"])
    assert "default" in call["responses"]


def test_all_references_resolve() -> None:
    """Operation ids are unique too."""
    for node in nodes(DOCUMENT):
        if "$ref" in node:
            _, _, kind, name = node["$ref"].split("/")
            assert name in DOCUMENT["components"][kind]
    names = [call["operationId"] for methods in DOCUMENT["paths"].values() for call in methods.values()]
    assert len(names) == len(set(names)) == len(API_ROUTES)


def test_all_integers_are_int64() -> None:
    """Offsets and times do not fit into 32 bits."""
    assert {node.get("format") for node in nodes(DOCUMENT) if node.get("type") == "integer"} == {"int64"}


@pytest.mark.parametrize("route", CALLS)
def test_examples_match_their_types(route: ApiRoute) -> None:
    """Requests are valid, and responses have exactly the fields of their type."""
    example = EXAMPLES.get((route.call.method, route.call.path))
    if example is None:
        return
    if route.call.body is not None:
        msgspec.json.decode(json.dumps(example.body), type=route.call.body)
    if route.call.query is not None and example.query:
        given = dict(each.split("=") for each in example.query.split("&"))
        msgspec.convert(given, route.call.query, strict=False)
    if route.call.answer is not None:
        answer = msgspec.json.decode(json.dumps(example.answer), type=route.call.answer)
        assert json.loads(msgspec.json.encode(answer)) == example.answer


def test_every_example_belongs_to_a_call() -> None:
    assert set(EXAMPLES) <= {(each.call.method, each.call.path) for each in API_ROUTES}


class Page(HTMLParser):
    """What a page consists of."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open: list[str] = []
        self.tags: set[str] = set()
        self.ids: list[str] = []
        self.links: set[str] = set()
        self.attributes: set[str] = set()
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.add(tag)
        if tag not in {"meta", "link"}:
            self.open.append(tag)
        for name, value in attrs:
            self.attributes.add(name)
            if name == "id":
                self.ids.append(str(value))
            if name in {"href", "src"}:
                self.links.add(str(value))

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag


def test_page_shows_every_call_and_loads_nothing_external() -> None:
    """It has no script, no inline style, and no external or broken link."""
    page = Page(manual_of(DOCUMENT))
    assert page.open == []
    assert not page.tags & {"script", "style", "img", "iframe", "form", "object"}
    assert not {name for name in page.attributes if name.startswith("on") or name == "style"}
    assert len(page.ids) == len(set(page.ids))
    (icon,) = {link for link in page.links if link.startswith("data:image/svg+xml,")}
    abroad = {link for link in page.links if not link.startswith("#")} - {icon}
    assert abroad == {"docs/style.css", "openapi.json", "./"}
    assert {link[1:] for link in page.links if link.startswith("#")} <= set(page.ids)
    assert {call["operationId"] for methods in DOCUMENT["paths"].values() for call in methods.values()} <= set(page.ids)


def test_descriptions_are_html_escaped() -> None:
    evil = "<script>alert(1)</script>`<b>`"
    hostile = json.loads(json.dumps(DOCUMENT).replace("Create a topic", evil).replace("the name of the topic", evil))
    assert "<script" not in manual_of(hostile)
    assert "<b>" not in manual_of(hostile)


def test_curl_examples_are_quoted_for_the_shell() -> None:
    line = curl_line(DOCUMENT, "PUT", "/groups/{group}/offsets")
    assert line == (
        "curl --request PUT http://broker.invalid/groups/billing/offsets --header 'Content-Type: application/json'"
        """ --data-binary '{"offsets": [{"topic": "orders", "partition": 0, "offset": 1}]}'"""
    )


async def test_documents_have_a_strict_policy_and_an_etag(http: HttpStage) -> None:
    """A client that already has them gets 304."""
    for path, kind in (
        ("/openapi.json", "application/json"),
        ("/docs", "text/html; charset=utf-8"),
        ("/docs/style.css", "text/css; charset=utf-8"),
    ):
        answer = await http.client.get(path)
        assert (answer.status_code, answer.headers["content-type"]) == (200, kind)
        policy = answer.headers["content-security-policy"]
        assert policy.startswith("default-src 'none'; style-src 'self';")
        assert "unsafe" not in policy
        again = await http.client.get(path, headers={"if-none-match": answer.headers["etag"]})
        assert (again.status_code, again.content) == (304, b"")
    assert (await http.client.get("/openapi.json")).json() == DOCUMENT
    page = (await http.client.get("/docs", headers={"host": "localhost:1234"})).text
    assert "curl http://localhost:1234/topics" in page
    assert "broker.invalid" not in page
