"""An HTTP proxy in front of an object store that loses requests and answers, on the order of a test."""

import threading
import time
from collections import Counter
from enum import Enum
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Self
from urllib.parse import urlsplit

from tests.support.waiting import until

_SLOW_DOWN = (
    b'<?xml version="1.0" encoding="UTF-8"?>'
    b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
)
_TIMEOUT_S = 60
_TRIES = 3
"""Requests that the S3 library makes for one call."""


class Fault(Enum):
    """What becomes of a request."""

    NONE = "passed on"
    REFUSE = "answered with 503, not passed on"
    CUT = "carried out, the answer lost"
    FREEZE = "held until the fault is another one"
    NO_ROUTE = "answered with the proxy's own 404"
    MAINTENANCE = "answered with a web page and status 200"
    PAGE_FOR_LISTINGS = "passed on, but a listing is answered with a web page and status 200"
    NO_ERROR_BODY = "passed on, but an error loses its body"


class HttpProxy:
    """Passes requests on to `upstream`, and does to them what `fault` says at that moment."""

    def __init__(self, upstream: str, host: str = "127.0.0.1") -> None:
        self.fault = Fault.NONE
        self.delay_s = 0.0
        """How long each request waits before it is passed on."""
        self.ignores_next_commit = False
        """Whether the next write of a commit's object gets no answer, for as long as its client waits."""
        self.requests: Counter[str] = Counter()
        """How many came, by method, except the listings of the catalog, which brokers repeat all the time."""
        self.faults: list[str] = []
        """The paths of those that did not get their answer."""
        self._server = _Server(self, urlsplit(upstream).netloc, host)
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True)
        self.endpoint = f"http://{host}:{self._server.server_address[1]}"

    def await_retry(self) -> None:
        """Wait until one commit has met with more faults than the S3 library hides from the broker."""
        start = len(self.faults)
        until(
            lambda: any(("/wal/" in path and count > _TRIES for path, count in Counter(self.faults[start:]).items())),
            failure="no commit is written again",
        )

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.fault = Fault.NONE
        self._server.shutdown()
        self._server.server_close()


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False
    request_queue_size = 1024

    def __init__(self, proxy: HttpProxy, upstream: str, host: str) -> None:
        super().__init__((host, 0), _Handler)
        self.proxy = proxy
        self.upstream = upstream

    def handle_error(self, request: object, client_address: object) -> None:
        """Clients that go are no news."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _Server

    def _answer(self) -> None:
        proxy = self.server.proxy
        is_listing = "list-type=" in self.path
        if not (is_listing and "catalog" in self.path):
            proxy.requests[self.command] += 1
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if proxy.ignores_next_commit and self.command == "PUT" and "/wal/" in self.path:
            proxy.ignores_next_commit = False
            proxy.faults.append(self.path)
            self.rfile.read(1)  # returns when the client closes the connection
            self.close_connection = True
            return
        if proxy.fault is Fault.FREEZE:
            proxy.faults.append(self.path)
            while proxy.fault is Fault.FREEZE:
                time.sleep(0.02)
        time.sleep(proxy.delay_s)
        fault = proxy.fault
        if fault is Fault.REFUSE:
            proxy.faults.append(self.path)
            self._reply(503, [("Content-Type", "application/xml")], _SLOW_DOWN)
            return
        if fault is Fault.NO_ROUTE:
            self._reply(404, [], b"404 page not found")
            return
        if fault is Fault.MAINTENANCE or (fault is Fault.PAGE_FOR_LISTINGS and is_listing):
            self._reply(200, [], b"<html><body>Back soon</body></html>")
            return
        try:
            status, headers, answer = self._pass_on(body)
        except OSError, HTTPException:  # what is behind is away: so is this
            self.close_connection = True
            return
        if fault is Fault.CUT:
            proxy.faults.append(self.path)
            self.close_connection = True
            return
        if fault is Fault.NO_ERROR_BODY and status >= 400:
            self._reply(status, [], b"")
            return
        self._reply(status, headers, answer)

    def _pass_on(self, body: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
        """The request as it came: what is signed stays as it is."""
        connection = HTTPConnection(self.server.upstream, timeout=_TIMEOUT_S)
        try:
            connection.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
            for name, value in self.headers.items():
                connection.putheader(name, value)
            connection.endheaders(body)
            answer = connection.getresponse()
            return answer.status, answer.getheaders(), answer.read()
        finally:
            connection.close()

    def _reply(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        names = {name.lower() for name, _ in headers}
        for name, value in headers:
            if name.lower() not in ("transfer-encoding", "connection"):
                self.send_header(name, value)
        if "content-length" not in names and status != 204:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = _answer

    def log_message(self, format: str, *args: object) -> None:
        """Nobody reads it."""
