"""Requests to a broker's schema registry."""

from typing import Any

import httpx2
from tests.integration.broker import BrokerProcess
from tests.unit.protocols.http.registry.stage import record


def ask(url: str, call: str, body: Any = None) -> Any:
    """The answer of a call that must succeed."""
    method, path = call.split()
    answer = httpx2.request(method, url + path, json=body, trust_env=False, timeout=60, verify=False)
    assert answer.status_code == 200, answer.text
    return answer.json()


def register(url: str, name: str) -> int:
    """Register a schema of its own under a subject, and return its id."""
    return ask(url, f"POST /subjects/{name}/versions", {"schema": record(name)})["id"]


def url_of(broker: BrokerProcess) -> str:
    return f"http://127.0.0.1:{broker.port}"
