"""The OpenAPI 3.1 document, generated from the table of calls and their types."""

import inspect
import re
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from typing import Any

from logmq.protocols.http.access.sessions import OPEN_PATHS
from logmq.protocols.http.calls.api_route import ApiRoute
from logmq.protocols.http.description.examples import EXAMPLES, PARTS_OF_PATHS
from logmq.protocols.http.description.schemas import JsonSchemas
from logmq.protocols.http.problems import MEDIA_TYPE
from logmq.protocols.http.requests.bodies import JSON
from logmq.protocols.http.rest_proxy.errors import ErrorAnswer
from logmq.version import __version__
from logmq.wire.http.problems import Problem

type Node = dict[str, Any]

_NO_CONTENT = frozenset({204, 304})
_ABOUT = (
    "Manage topics, and produce, read, follow and search records. Times are in milliseconds since 1970, sizes"
    " in bytes. Errors are problem documents (RFC 9457). Unknown parameters and fields are rejected."
)
_REFERENCE = re.compile(r"\s*Durability: as `[^.]*\.")
_REST_PROXY = "REST Proxy"
_SUBJECTS = {
    "Topics": "Create, describe, change, copy and delete topics.",
    "Records": "Produce, read, long-poll and search records.",
    "Live": "Receive new records as Server-Sent Events or over a WebSocket.",
    "Groups": "Consumer groups, their members, committed offsets and lag.",
    "Queues": "Work queues: their counts and workers, and listing, retrying and cancelling jobs.",
    "Tasks": "All queues of an application: its tasks and workers, and searching, retrying and cancelling jobs.",
    "Workers": "Take jobs from a queue and acknowledge them.",
    "Schedules": "Periodic records, which the broker appends by a cron expression or an interval.",
    "Access": "Users, tokens, access rules (ACLs) and quotas. Rules apply only if authentication is required.",
    "Broker": "Version, settings, statistics, metrics and health checks.",
    "Durable Streams": "The Durable Streams protocol: streams that are topics.",
    _REST_PROXY: "Endpoints compatible with the producer API of the Kafka REST Proxy.",
}
_SECURITY: Node = {
    "password": {"type": "http", "scheme": "basic", "description": "a user and its password"},
    "token": {"type": "http", "scheme": "bearer", "description": "a token of a user"},
    "login": {
        "type": "apiKey", "in": "cookie", "name": "logmq-8080",
        "description": "a login of the console; the name has the broker's port in it, and __Host- before it with TLS",
    },
}  # fmt: skip
"""Ways to log in. Without authentication none is needed, so the document also allows that."""


def openapi_of(routes: Iterable[ApiRoute]) -> Node:
    """The document, ready to be encoded as JSON."""
    calls = sorted(routes, key=lambda each: list(_SUBJECTS).index(each.subject))
    kinds = [kind for each in calls for kind in (each.call.query, each.call.body, each.call.answer)]
    schemas = JsonSchemas(_distinct([Problem, *kinds, ErrorAnswer]))
    queries = {kind: schemas.forget(kind) for kind in _distinct(each.call.query for each in calls)}
    paths: dict[str, Node] = {}
    for each in calls:
        parameters = [
            *_path_parameters(each),
            *([] if each.call.query is None else _query_parameters(queries[each.call.query])),
            *({"name": name, "in": "header", **_header(meaning)} for name, meaning in each.headers),
        ]
        paths.setdefault(each.call.path, {})[each.call.method.lower()] = _call(each, parameters, schemas)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "LogMQ",
            "version": __version__,
            "description": _ABOUT,
            "license": {"name": "Apache 2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/", "description": "the broker that served this document"}],
        "tags": [{"name": name, "description": text} for name, text in _SUBJECTS.items()],
        "paths": paths,
        "security": [{}, *({name: []} for name in _SECURITY)],
        "components": {
            "securitySchemes": _SECURITY,
            "schemas": schemas.components,
            "responses": {"Problem": _problem(schemas), "RestProxyProblem": _rest_proxy_problem(schemas, calls)},
        },
    }


def _distinct(kinds: Iterable[Any]) -> list[Any]:
    found: list[Any] = []
    for kind in kinds:
        if kind is not None and kind not in found:
            found.append(kind)
    return found


def operation_id(route: ApiRoute) -> str:
    """The name of a call, used by client generators."""
    words = [route.call.method.lower(), *re.findall(r"[a-z0-9_]+", route.call.path)]
    return "_".join(words)


def _call(route: ApiRoute, parameters: Sequence[Node], schemas: JsonSchemas) -> Node:
    call: Node = {
        "operationId": operation_id(route),
        "tags": [route.subject],
        "summary": route.summary,
        "description": _description(route),
        "x-rights": route.rights.words,
        "parameters": parameters,
        "responses": _answers(route, schemas, has_inputs=bool(parameters) or route.call.body is not None),
    }
    example = EXAMPLES.get((route.call.method, route.call.path))
    if example is not None and example.query:
        call["x-example-query"] = example.query
    if route.call.path in OPEN_PATHS:
        call["security"] = [{}]
    if route.call.body is not None or (
        route.call.method in {"POST", "PUT"} and route.body_types and route.subject != "Access"
    ):
        call["requestBody"] = _body(route, schemas)
    return call


def _description(route: ApiRoute) -> str:
    text = " ".join((inspect.getdoc(route.endpoint) or "").split())
    return _REFERENCE.sub("", text) or f"{route.summary}."


def _path_parameters(route: ApiRoute) -> list[Node]:
    found = []
    for name in re.findall(r"\{(\w+)\}", route.call.path):
        part = PARTS_OF_PATHS[name]
        schema: Node = {"type": "string", "minLength": 1}
        if part.pattern is not None:
            schema["pattern"] = part.pattern
        found.append(
            {
                "name": name, "in": "path", "required": True, "description": part.meaning, "schema": schema,
                "example": part.example,
            }
        )  # fmt: skip
    return found


def _query_parameters(query: Node) -> list[Node]:
    found = []
    for name, given in query["properties"].items():
        schema = dict(given)
        description = schema.pop("description", "")
        parameter: Node = {"name": name, "in": "query", "required": name in query["required"], "schema": schema}
        found.append({**parameter, **({"description": description} if description else {})})
    return found


def _header(meaning: str) -> Node:
    return {"description": meaning, "required": False, "schema": {"type": "string"}}


def _body(route: ApiRoute, schemas: JsonSchemas) -> Node:
    example = EXAMPLES.get((route.call.method, route.call.path))
    content: dict[str, Node] = {}
    for media_type in route.body_types:
        node = _content(media_type, route.call.body, schemas)
        if example is not None and example.body is not None and media_type == example.body_type:
            node["example"] = example.body
        content[media_type] = node
    return {"required": route.call.body is not None, "content": content}


def _answers(route: ApiRoute, schemas: JsonSchemas, *, has_inputs: bool) -> Node:
    kind = "RestProxyProblem" if route.subject == _REST_PROXY else "Problem"
    problem = {"$ref": f"#/components/responses/{kind}"}
    failures = sorted({*route.problems, *([400] if has_inputs else []), *([429] if route.quota else [])})
    return {
        **{str(status): _answer(route, status, schemas) for status in (route.status, *route.statuses)},
        **{str(status): problem for status in failures},
        "default": problem,
    }


def _answer(route: ApiRoute, status: int, schemas: JsonSchemas) -> Node:
    answer: Node = {"description": HTTPStatus(status).phrase}
    if route.answer_headers:
        answer["headers"] = {name: _header(meaning) for name, meaning in route.answer_headers}
    if status in _NO_CONTENT:
        return answer
    answer["content"] = {each: _content(each, route.call.answer, schemas) for each in route.answer_types}
    if route.subject == _REST_PROXY and route.call.body is not None:  # they include errors of single records
        for node in answer["content"].values():
            node["schema"] = {"anyOf": [node["schema"], schemas.of(ErrorAnswer)]}
    example = EXAMPLES.get((route.call.method, route.call.path))
    if status == route.status and example is not None and example.answer is not None:
        answer["content"][route.answer_types[0]]["example"] = example.answer
    return answer


def _content(media_type: str, kind: Any, schemas: JsonSchemas) -> Node:
    """JSON has a schema and text is a string; for events and bytes there is no useful schema."""
    if kind is not None and (media_type == JSON or media_type.endswith("+json")):
        return {"schema": schemas.of(kind)}
    return {"schema": {"type": "string"}} if _is_text(media_type) else {}


def _is_text(media_type: str) -> bool:
    return media_type == "text/plain" or media_type.endswith("ndjson")


def _problem(schemas: JsonSchemas) -> Node:
    example = {
        "type": "urn:logmq:error:unknown-topic", "title": "Unknown topic", "status": 404, "code": "UNKNOWN_TOPIC",
        "detail": "There is no topic 'orders'; the first message to it creates it", "field": "topic",
    }  # fmt: skip
    return {
        "description": "The request failed: `code` is for programs, `detail` for people, `field` the invalid input.",
        "content": {MEDIA_TYPE: {"schema": schemas.of(Problem), "example": example}},
    }


def _rest_proxy_problem(schemas: JsonSchemas, calls: Iterable[ApiRoute]) -> Node:
    """The errors of these calls, in the type of the answer. Requests refused before the call get a problem document."""
    types = _distinct(kind for each in calls if each.subject == _REST_PROXY for kind in each.answer_types)
    return {
        "description": "The request failed.",
        "content": {
            **{each: {"schema": schemas.of(ErrorAnswer)} for each in types},
            MEDIA_TYPE: {"schema": schemas.of(Problem)},
        },
    }
