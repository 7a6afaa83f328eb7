"""An S3 server in memory that answers after a fixed delay.

A real one on the same two cores would spend milliseconds of processor time on each request. The hundreds of parallel
reads of a takeover would then measure that server, whereas S3 answers them all at once.
"""

import asyncio
import hashlib
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit

DELAY_S = 0.03
BUCKET = "bucket"
_MODIFIED = "2026-01-01T00:00:00Z"


class _Object(NamedTuple):
    data: bytes
    etag: str
    """The MD5 sum, as on S3. With any other ETag, a broker would read each object back."""


@dataclass(slots=True)
class Endpoint:
    """One broker's way to the store, and what is wrong with it."""

    url: str = ""
    is_silent: bool = False
    """Whether all requests are dropped without an answer."""
    ignores_next_commit: bool = False


@contextmanager
def running_store(count: int) -> Iterator[list[Endpoint]]:
    """Serve one bucket at so many endpoints, on a thread."""
    loop, objects = asyncio.new_event_loop(), dict[str, _Object]()
    endpoints = [Endpoint() for _ in range(count)]
    for endpoint in endpoints:
        starting = asyncio.start_server(partial(_serve, objects, endpoint), "127.0.0.1", 0, backlog=1024)
        endpoint.url = f"http://127.0.0.1:{loop.run_until_complete(starting).sockets[0].getsockname()[1]}"
    threading.Thread(target=loop.run_forever, daemon=True).start()
    try:
        yield endpoints
    finally:
        objects.clear()  # the idle thread ends with the process


async def _serve(
    objects: dict[str, _Object], endpoint: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    with suppress(OSError, EOFError):
        while True:
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            method, target, _ = first.split()
            headers = dict(line.split(": ", 1) for line in lines)
            body = await reader.readexactly(int(headers.get("content-length", 0)))
            if endpoint.ignores_next_commit and method == "PUT" and "/wal/" in target:
                endpoint.ignores_next_commit = False
            elif not endpoint.is_silent:
                await asyncio.sleep(DELAY_S)
                status, more, answer = _answer(objects, method, target, headers.get("range", ""), body)
                head = f"HTTP/1.1 {status}\r\nContent-Length: {len(answer)}\r\n{more}\r\n"
                writer.write(head.encode() + answer)
    writer.close()


def _answer(objects: dict[str, _Object], method: str, target: str, span: str, body: bytes) -> tuple[str, str, bytes]:
    """The status, further headers and the body."""
    url = urlsplit(target)
    name = unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/")
    if method == "PUT":
        objects[name] = _Object(body, hashlib.md5(body, usedforsecurity=False).hexdigest())
        return "200 OK", f'ETag: "{objects[name].etag}"\r\n', b""
    if method == "POST":
        names = re.findall("<Key>(.*?)</Key>", body.decode())
        for deleted in names:
            objects.pop(deleted, None)
        return _list("DeleteResult", [f"<Deleted><Key>{deleted}</Key></Deleted>" for deleted in names])
    if not name:
        prefix = parse_qs(url.query)["prefix"][0]
        entries = [_entry(one, objects[one]) for one in sorted(objects) if one.startswith(prefix)]
        return _list("ListBucketResult", entries)
    if name not in objects:
        return "404 Not Found", "", b"<Error><Code>NoSuchKey</Code></Error>"
    start, last = map(int, span.removeprefix("bytes=").split("-"))
    whole, etag = objects[name]
    if not (data := whole[start : last + 1]):
        return "416 Range Not Satisfiable", "", b"<Error><Code>InvalidRange</Code></Error>"
    more = f'ETag: "{etag}"\r\nContent-Range: bytes {start}-{start + len(data) - 1}/{len(whole)}\r\n'
    return "206 Partial Content", more, data


def _entry(name: str, stored: _Object) -> str:
    size = len(stored.data)
    return f"<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{_MODIFIED}</LastModified></Contents>"


def _list(tag: str, entries: list[str]) -> tuple[str, str, bytes]:
    return "200 OK", "", f"<{tag}>{''.join(entries)}</{tag}>".encode()
