"""Requests to any broker of a cluster, as text and over HTTP."""

import json
import urllib.error
import urllib.request
from typing import Any

from tests.integration.line_client import LineClient

PARTITIONS = 30
"""So many that each of three brokers leads some, whatever their names: all but once in 60,000 runs."""


def http(port: int, method: str, path: str, body: Any = None) -> Any:
    """A request, and what its answer's JSON says."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=40) as answer:
        read = answer.read()
    return json.loads(read) if read else None


def answers(port: int, commands: list[str]) -> list[bytes]:
    """All lines of the answers to some commands."""
    with LineClient(port) as client:
        client.send("".join(f"{command}\n" for command in [*commands, "QUIT"]).encode())
        return client.rest().splitlines()
