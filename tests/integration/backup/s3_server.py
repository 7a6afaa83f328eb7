"""A small S3 server with the faults and missing features of real ones, which SeaweedFS cannot imitate."""

import re
import threading
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from hashlib import md5, sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit

_DATE = "Thu, 01 Jan 2026 00:00:00 GMT"
PAGE = b"<html>Back soon</html>"
_LISTED_MAX = 1000


class S3Server(ThreadingHTTPServer):
    """One bucket, `test`, in memory. It accepts any credentials."""

    request_queue_size = 64

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.objects: dict[str, bytes] = {}
        self.has_bulk_delete = True
        self.reports_missing = False
        """Whether deleting a missing object is an error."""
        self.is_unavailable: Callable[[str], bool] = lambda target: False
        """Chooses the requests that get a 503."""
        self.is_denied: Callable[[str, str], bool] = lambda method, target: False
        """Chooses the requests that get a 403."""
        self.is_cut_off: Callable[[str], bool] = lambda target: False
        """Chooses the requests whose connection is closed in the middle of the answer's body."""
        self.gets_page: Callable[[str, str], bool] = lambda method, target: False
        """Chooses the requests that a proxy answers with `PAGE`, in the way that nginx serves a static file."""
        self.has_no_route = False
        """Whether a proxy answers all other requests with its own 404."""
        self.write_error: tuple[int, str] | None = None
        """The status and the code with which all writes fail."""
        self.has_object_lock = False
        """Whether writes need a checksum. Otherwise they must have none."""
        self.empty_page_count = 0
        """The pages without objects that each listing begins with, as behind many delete markers."""
        self.etag_of: Callable[[bytes], str] = lambda data: md5(data).hexdigest()
        self.on_request: Callable[[], None] = lambda: None
        """Called when a request has arrived, before it is answered."""
        self.methods: list[str] = []
        """The method of each request."""
        self.key_ids: list[str] = []
        """The access key of each request."""
        self.chunk_size, self.pause_s = 1 << 30, 0.0
        """Bodies are read and written in chunks, with a pause before each."""

    @property
    def variables(self) -> dict[str, str]:
        """What a client needs in its environment."""
        return {
            "AWS_ENDPOINT": f"http://127.0.0.1:{self.server_port}",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_REGION": "us-east-1",
        }

    def __enter__(self) -> S3Server:
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *details: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: S3Server

    def log_message(self, *arguments: object) -> None:
        pass

    def handle(self) -> None:
        with suppress(ConnectionError):  # the client has given up
            super().handle()

    def _serve(self) -> None:
        size = int(self.headers.get("content-length", 0))
        body = b"".join([self.rfile.read(end - start) for start, end in self._chunks(size)])
        if len(body) < size:
            raise ConnectionResetError
        if self.command == "DELETE":  # which has no body to pause in
            time.sleep(self.server.pause_s)
        self.server.key_ids += re.findall(r"Credential=([^/]+)", self.headers.get("authorization", ""))
        self.server.methods.append(self.command)
        self.server.on_request()
        if self.server.gets_page(self.command, self.path):
            self._serve_page()
        elif self.server.has_no_route:
            self._answer(404, b"<html>Not Found</html>")
        elif self.server.is_unavailable(self.path):
            self._refuse(503, "ServiceUnavailable")
        elif self.server.is_denied(self.command, self.path):
            self._refuse(403, "AccessDenied")
        else:
            getattr(self, f"_{self.command.lower()}")(unquote(urlsplit(self.path).path).removeprefix("/test/"), body)

    do_GET = do_PUT = do_POST = do_DELETE = _serve

    def _chunks(self, size: int):
        for start in range(0, size, self.server.chunk_size):
            time.sleep(self.server.pause_s)
            yield start, min(size, start + self.server.chunk_size)

    def _answer(self, status: int, body: bytes = b"", headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in {"content-length": str(len(body)), "last-modified": _DATE, **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        if body and self.server.is_cut_off(self.path):
            body = body[: len(body) // 2]
            self.close_connection = True
        for start, end in self._chunks(len(body)):
            self.wfile.write(body[start:end])

    def _refuse(self, status: int, code: str, message: str = "") -> None:
        self._answer(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

    def _serve_page(self) -> None:
        headers = {"content-type": "text/html", "etag": '"6b333202-16"'}
        if "range" not in self.headers:
            self._answer(200, PAGE, headers)
        elif not self._answer_range(PAGE, headers):
            self._answer(416, b"<html>Requested Range Not Satisfiable</html>")

    def _answer_range(self, data: bytes, headers: dict[str, str]) -> bool:
        """Returns False, without an answer, if the range begins after the end."""
        start, last = map(int, re.findall(r"\d+", self.headers["range"]))
        if part := data[start : last + 1]:
            self._answer(206, part, headers | {"content-range": f"bytes {start}-{start + len(part) - 1}/{len(data)}"})
        return bool(part)

    def _put(self, name: str, body: bytes) -> None:
        if self.server.write_error is not None:
            return self._refuse(*self.server.write_error)
        checksum = b64encode(sha256(body).digest()).decode() if self.server.has_object_lock else None
        if self.headers.get("x-amz-checksum-sha256") != checksum:
            return self._refuse(400, "InvalidRequest", "the checksum is wrong")
        self.server.objects[name] = body
        return self._answer(200, headers={"etag": f'"{self.server.etag_of(body)}"'})

    def _get(self, name: str, body: bytes) -> None:
        if "list-type" in (query := parse_qs(urlsplit(self.path).query)):
            return self._list(query.get("prefix", [""])[0], query.get("continuation-token", [""])[0])
        if (data := self.server.objects.get(name)) is None:
            return self._refuse(404, "NoSuchKey")
        if not self._answer_range(data, {"etag": f'"{self.server.etag_of(data)}"'}):
            self._refuse(416, "InvalidRange")
        return None

    def _list(self, prefix: str, after: str) -> None:
        if after.isdecimal() or not after:
            page_count, after = int(after or 0), ""
            if page_count < self.server.empty_page_count:
                token = f"<NextContinuationToken>{page_count + 1}</NextContinuationToken>"
                return self._answer(200, f"<ListBucketResult>{token}</ListBucketResult>".encode())
        objects = sorted(self.server.objects.copy().items())
        found = [(name, data) for name, data in objects if name.startswith(prefix) and name > after]
        entries = [
            f"<Contents><Key>{name}</Key><Size>{len(data)}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for name, data in found[:_LISTED_MAX]
        ]
        if len(found) > _LISTED_MAX:
            entries.append(f"<NextContinuationToken>{found[_LISTED_MAX - 1][0]}</NextContinuationToken>")
        return self._answer(200, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode())

    def _delete(self, name: str, body: bytes) -> None:
        if self.server.objects.pop(name, None) is None and self.server.reports_missing:
            return self._refuse(404, "NoSuchKey")
        return self._answer(204)

    def _post(self, name: str, body: bytes) -> None:
        if not self.server.has_bulk_delete:
            return self._refuse(405, "MethodNotAllowed")
        results = [
            f"<Error><Key>{key}</Key><Code>NoSuchKey</Code><Message>missing</Message></Error>"
            if self.server.objects.pop(key, None) is None and self.server.reports_missing
            else f"<Deleted><Key>{key}</Key></Deleted>"
            for key in re.findall("<Key>(.*?)</Key>", body.decode())
        ]
        return self._answer(200, f"<DeleteResult>{''.join(results)}</DeleteResult>".encode())
