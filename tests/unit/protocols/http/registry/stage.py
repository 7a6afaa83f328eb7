"""Schemas and calls for the tests of the schema registry."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import quote

import httpx2
from tests.unit.protocols.http.http_session import HttpStage, http_stage

from logmq.schemas import operations
from logmq.schemas.workers import Workers


def record(name: str, *fields: str, required: str = "") -> str:
    """An Avro record in canonical form, whose `fields` have defaults."""
    listed: list[Any] = [{"name": field, "type": "int", "default": 0} for field in fields]
    listed += [{"name": required, "type": "int"}] if required else []
    return json.dumps({"type": "record", "name": name, "fields": listed}, separators=(",", ":"))


def holding(name: str, other: str) -> dict[str, Any]:
    """The body for a record with a field of the type `other`, which is version 1 of the subject with that name."""
    schema = {"type": "record", "name": name, "fields": [{"name": "part", "type": other}]}
    return {"schema": json.dumps(schema), "references": [{"name": other, "subject": other, "version": 1}]}


class Api:
    """Sends calls such as `GET /subjects`."""

    def __init__(self, client: httpx2.AsyncClient) -> None:
        self.client = client

    async def send(self, call: str, body: Any = None) -> httpx2.Response:
        method, path = call.split()
        return await self.client.request(method, path, json=body)

    async def __call__(self, call: str, body: Any = None) -> Any:
        """The answer of a call that must succeed."""
        answer = await self.send(call, body)
        assert answer.status_code == 200, answer.text
        return answer.json()

    async def error(self, call: str, body: Any = None) -> int:
        """The error code of a call that must fail."""
        answer = await self.send(call, body)
        assert answer.status_code != 200, answer.text
        assert str(answer.json()["error_code"])[:3] == str(answer.status_code)
        assert answer.json()["message"]
        return answer.json()["error_code"]

    async def register(self, subject: str, schema: str, **more: Any) -> int:
        """Register a schema, and return its id."""
        return (await self(f"POST /subjects/{quote(subject, safe='')}/versions", {"schema": schema, **more}))["id"]


def without_worker_processes() -> Any:
    """Runs the real parsers in this process, which saves each test the start of another."""

    async def call(_: Workers, operation: str, sources: list[Any], *words: str) -> list[str]:
        return list(getattr(operations, operation)(*sources, *words))

    return patch.object(Workers, "call", call)


@asynccontextmanager
async def opened(directory: Path, **settings: Any) -> AsyncIterator[tuple[HttpStage, Api]]:
    """A broker on a directory, which may be opened again."""
    with without_worker_processes():
        async with http_stage(directory, **settings) as http:
            yield http, Api(http.client)
