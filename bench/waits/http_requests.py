"""The largest HTTP requests, and those with the largest answers."""

import json
from base64 import b64encode
from collections.abc import Callable, Iterator
from functools import partial
from http.client import HTTPConnection
from typing import Any

from logmq.client.address import Address
from logmq.limits import ACL_COUNT_MAX, HTTP_GROUP_OFFSETS_MAX, HTTP_RECORDS_MAX, HTTP_RULES_MAX, PARTITION_COUNT_MAX

_TIMEOUT_S = 60.0
_RULE = {"permission": "allow", "operation": "read", "resource_type": "topic"}
_READS = (
    "/topics", "/topics/wide", "/topics/long/records?count=10000", "/topics/long/search?query=nothing", "/groups",
    "/groups/billing", "/groups/billing/offsets", "/acls", "/users", "/tokens", "/quotas", "/broker",
    "/broker/settings", "/broker/statistics", "/metrics", "/openapi.json", "/docs",
)  # fmt: skip


def all_of(address: Address, user: str, password: str) -> Iterator[tuple[str, Callable[[], None]]]:
    """All of them, by name: first those that store something, then those that read it."""
    headers = {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}

    def send(method: str, path: str, body: Any = None) -> None:
        connection = HTTPConnection(address.host, address.port, timeout=_TIMEOUT_S)
        typed = headers if body is None else {**headers, "Content-Type": "application/json"}
        connection.request(method, path, None if body is None else json.dumps(body), typed)
        answer = connection.getresponse()
        text = answer.read()
        connection.close()
        if answer.status >= 400:
            raise OSError(f"{answer.status}: {text[:100]!r}")

    for method, path, body in _writes():
        yield f"{method} {path}", partial(send, method, path, body)
    for path in _READS:
        yield f"GET {path}", partial(send, "GET", path)


def _writes() -> Iterator[tuple[str, str, Any]]:
    yield "POST", "/topics", {"name": "wide", "partitions": PARTITION_COUNT_MAX}
    yield "POST", "/topics/long/records", {"records": [{"value": "v"}] * HTTP_RECORDS_MAX}
    offsets = [{"topic": "wide", "partition": index, "offset": 0} for index in range(HTTP_GROUP_OFFSETS_MAX)]
    yield "PUT", "/groups/billing/offsets", {"offsets": offsets}
    for start in range(0, ACL_COUNT_MAX, HTTP_RULES_MAX):
        numbers = range(start, start + HTTP_RULES_MAX)
        rules = [{**_RULE, "principal": f"User:u{number}", "resource_name": f"t{number}"} for number in numbers]
        yield "POST", "/acls", {"rules": rules}
