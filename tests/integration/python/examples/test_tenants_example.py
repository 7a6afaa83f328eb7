"""examples/tenants.py does what it shows. A local server stands in for the CRM. `make lint` checks its types."""

import json
import runpy
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.needs import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.slow


class Crm(BaseHTTPRequestHandler):
    """It refuses the first request for one contact."""

    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        is_refused = self.path == "/acme/3" and all(path != self.path for path, _ in self.server.requests)
        self.server.requests.append((self.path, time.monotonic()))
        self.send_response(429 if is_refused else 204)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def crm(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Crm) as server:
        server.requests = []
        monkeypatch.setenv("CRM_URL", f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def app(logmq_own_broker, crm, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    app = SimpleNamespace(**runpy.run_path(str(ROOT / "examples" / "tenants.py"), run_name="tenants"))
    with app.mq, logmq_own_broker.attach(app.mq):
        yield app


def rows(count):
    return [f"{number},Name {number},{number}@example.com" for number in range(count)]


def test_a_small_tenant_waits_for_only_a_few_rows_of_a_large_one(app):
    imported = []

    class Noting(app.logmq.Middleware):
        def running(self, call):
            if "row" in call.arguments:
                imported.append(call.arguments["tenant"])

    app.mq.middleware = [Noting()]
    app.upload("acme", rows(30))
    app.upload("globex", rows(1))[0].status()
    app.mq.work(timeout=0, concurrency=1, raise_errors=True)
    assert imported == ["acme"] * 4 + ["globex"] + ["acme"] * 26


def test_malformed_rows_hold_up_no_good_row(app):
    app.mq.queue("contacts", "contacts.queue.default").create()
    app.mq.queue("contacts", "contacts.queue.default").configure(backoff=600)
    jobs = app.upload("acme", ["malformed"] * 4 + rows(3))
    app.mq.work(timeout=0)
    assert [job.status().state for job in jobs] == ["delayed"] * 4 + ["done"] * 3


def test_contacts_reach_the_crm_at_each_tenants_rate_and_the_index(app, crm):
    app.upload("acme", rows(11))
    app.upload("globex", rows(2))
    began = time.monotonic()

    def is_done():
        app.mq.work(timeout=0, concurrency=8, raise_errors=True)
        return not any(app.mq.search_jobs(state=state) for state in ("waiting", "delayed", "ready"))

    until(is_done)
    expected = [f"/acme/{number}" for number in [*range(11), 3]] + ["/globex/0", "/globex/1"]
    assert sorted(path for path, _ in crm.requests) == sorted(expected)
    times = sorted(at for path, at in crm.requests if path.startswith("/acme"))
    assert all(at - began >= 0.19 * number for number, at in enumerate(times))  # a busy machine only makes them later
    assert len(json.loads(Path("contacts/acme/index.json").read_text())) == 11
