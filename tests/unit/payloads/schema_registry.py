"""A schema registry on the loopback: the calls that serializers and readers use, as Confluent's and Karapace answer."""

import asyncio
import json
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote, urlsplit


@dataclass
class SchemaRegistry:
    """Remembers what is registered, and what is asked."""

    schemas: list[dict[str, Any]] = field(default_factory=list)
    asked: list[str] = field(default_factory=list)
    """The path and query of each request."""
    heads: list[str] = field(default_factory=list)
    canned: bytes | None = None
    """What it answers to everything, if anything."""
    forbidden: set[int] = field(default_factory=set)
    deleted: set[int] = field(default_factory=set)
    """The ids of schemas that the user may not read, and of those that are soft-deleted."""
    port: int = 0

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def add(self, schema: Any, subject: str = "", schema_type: str = "AVRO", references: Any = None) -> int:
        """Register a schema; returns its id."""
        text = schema if isinstance(schema, str) else json.dumps(schema)
        number = len(self.schemas) + 1
        self.schemas.append(
            {
                "subject": subject or f"subject-{number}",
                "version": 1 + sum(each["subject"] == subject for each in self.schemas),
                "id": number,
                "guid": str(uuid.uuid5(uuid.NAMESPACE_OID, f"{schema_type} {text}")),
                "schema": text,
                **({} if schema_type == "AVRO" else {"schemaType": schema_type}),
                **({"references": references} if references else {}),
            }
        )
        return number

    def answer(self, method: str, target: str, body: bytes) -> tuple[int, Any]:
        """Status and body for a request."""
        path = [unquote(part) for part in urlsplit(target).path.strip("/").split("/")]
        match method, *path:
            case "POST", "subjects", subject, *_:
                given = json.loads(body)
                number = self.add(given["schema"], subject, given.get("schemaType", "AVRO"), given.get("references"))
                return 200, self.schemas[number - 1]
            case "GET", "schemas", "ids", number:
                found = [each for each in self.schemas if str(each["id"]) == number]
            case "GET", "schemas", "guids", guid:
                found = [each for each in self.schemas if each["guid"] == guid]
            case "GET", "subjects", subject, "versions", version:
                found = [each for each in self.schemas if (each["subject"], str(each["version"])) == (subject, version)]
                found = [each for each in found if each["id"] not in self.deleted or "deleted=true" in target]
            case _:
                found = []
        if found and found[0]["id"] in self.forbidden:
            return 403, {"error_code": 40301, "message": "User is denied operation Read on this subject"}
        return (200, found[0]) if found else (404, {"error_code": 40403, "message": "Schema not found"})

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer one request."""
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        method, target, _ = head.split(" ", 2)
        size = next((int(line[15:]) for line in head.lower().split("\r\n") if line.startswith("content-length:")), 0)
        self.asked.append(target)
        self.heads.append(head)
        if self.canned is None:
            status, answer = self.answer(method, target, await reader.readexactly(size))
            body = json.dumps(answer).encode()
            head = f"HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
            writer.write(f"{head}Connection: close\r\n\r\n".encode() + body)
        else:
            writer.write(self.canned)
        writer.close()


@asynccontextmanager
async def schema_registry(port: int = 0, **options: Any) -> AsyncIterator[SchemaRegistry]:
    """A running registry; `options` are those of `asyncio.start_server`."""
    registry = SchemaRegistry()
    async with await asyncio.start_server(registry.serve, "127.0.0.1", port, **options) as server:
        registry.port = server.sockets[0].getsockname()[1]
        yield registry
