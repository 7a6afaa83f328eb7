"""examples/web_app.py does what it shows. `make lint` checks its types."""

import json
import queue
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import ModuleType
from uuid import uuid4

import pytest
import sqlalchemy as sa
from fastapi.testclient import TestClient
from tests.integration.broker import run
from tests.integration.outbox.marks import on_any_database
from tests.needs import ROOT
from tests.support.waiting import until

SOURCE = (ROOT / "examples" / "web_app.py").read_text()
DAY_S = 86_400


class Api(BaseHTTPRequestHandler):
    """The other service. It answers its first request with 429, and has sales only when the test supplies them."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.posts.append((self.path, body and json.loads(body)))
        self.answer(429 if len(self.server.posts) == 1 else 200, None)

    def do_GET(self):
        self.answer(200, self.server.sales.get(timeout=60))

    def answer(self, status, value):
        self.send_response(status)
        self.send_header("Retry-After", "60")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def api():
    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        server.posts, server.sales = [], queue.SimpleQueue()
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def source(logmq_own_broker, database_url, api):
    source = SOURCE.replace("127.0.0.1:8080", logmq_own_broker.address).replace("sqlite:///app.db", database_url)
    return source.replace("https://api.example.com", f"http://127.0.0.1:{api.server_port}")


@pytest.fixture
def example(source, monkeypatch):
    module = ModuleType("web_app")
    monkeypatch.setitem(sys.modules, "web_app", module)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    exec(compile(source, "web_app.py", "exec", dont_inherit=True), vars(module))
    with module.mq:
        yield module
    module.engine.dispose()


def test_it_is_short():
    assert len([line for line in SOURCE.splitlines() if line]) < 48


@on_any_database
def test_the_mail_and_the_nightly_job(example, api, logmq_own_broker):
    browser = TestClient(example.app)
    assert browser.post("/users?email=ada@example.com").is_success
    with pytest.raises(sa.exc.IntegrityError):
        browser.post("/users?email=ada@example.com")

    mail = ("/mails", {"to": "ada@example.com"})
    example.mq.work(timeout=0, raise_errors=True)
    assert api.posts == [mail]
    assert example.send_welcome.job("0-0").status().attempts == 0

    logmq_own_broker.move_time(DAY_S)
    example.mq.work(timeout=0, raise_errors=True)
    assert sorted(api.posts[1:]) == [("/digests", b""), mail]


@on_any_database
def test_a_mail_can_be_polled_at_once_and_a_wrong_id_is_not_found(example):
    browser = TestClient(example.app)
    mail = browser.post("/users?email=ada@example.com").json()
    assert browser.get(f"/mails/{mail}").json() == "ready"

    browser.post("/reports?months=1")
    for id in (mail, uuid4(), "0-0", "nonsense"):
        assert browser.get(f"/reports/{id}").status_code == 404
        assert browser.delete(f"/reports/{id}").status_code == 404


@pytest.mark.slow
@on_any_database
def test_reports_are_polled_and_cancelled(example, api):
    browser, stop = TestClient(example.app), threading.Event()

    def poll(id):
        return browser.get(f"/reports/{id}").json()

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(example.mq.work, stop=stop, raise_errors=True)
        try:
            report = browser.post("/reports?months=2").json()
            api.sales.put(7)
            until(lambda: poll(report)["progress"] == 0.5)
            api.sales.put(8)
            until(lambda: poll(report)["state"] == "done")
            assert poll(report) == {"state": "done", "progress": None, "result": [7, 8]}

            endless = browser.post("/reports?months=1000000").json()
            until(lambda: poll(endless)["state"] == "running")
            assert browser.delete(f"/reports/{endless}").json() is True
            empty = browser.post("/reports?months=0").json()
            until(lambda: api.sales.put(9) or poll(empty)["state"] == "done")  # so the only thread is free again
            assert poll(endless)["state"] == "cancelled"
        finally:
            stop.set()
    worker.result()


QUERY_TASK = """
@mq.task
def look_up(number: int) -> bool:
    with engine.connect() as connection:
        return connection.scalar(sa.select(sa.literal(number))) == number
"""


@pytest.mark.slow
def test_worker_processes_do_not_share_a_connection(source, example, api, tmp_path):
    """The example has used its engine at import, and so has a connection in its pool when the worker forks."""
    (tmp_path / "web_app.py").write_text(source + QUERY_TASK)
    exec(compile(QUERY_TASK, "web_app.py", "exec", dont_inherit=True), vars(example))
    assert TestClient(example.app).post("/users?email=ada@example.com").is_success
    jobs = [example.look_up.enqueue(number) for number in range(200)]

    command = [
        sys.executable,
        "-m",
        "logmq",
        "worker",
        "web_app:mq",
        "--processes=2",
        "--timeout=0",
        "--time-limit=20",
    ]
    code, output = run(command, cwd=tmp_path)
    assert code == 0, output
    assert "Traceback" not in output
    assert [job.status().result for job in jobs] == [True] * 200
    assert ("/mails", {"to": "ada@example.com"}) in api.posts
