"""examples/documents does what it shows, in a worker of its own. `make lint` checks its types."""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.integration.broker import run
from tests.needs import ROOT

pytestmark = pytest.mark.slow

UPLOADS = """
from documents import create_app, import_document
from documents.client import tenant

create_app()
for name, document in [("acme", 1), ("acme", 2), ("acme", 3), ("initech", 1)]:
    tenant.set(name)
    import_document.enqueue(document)
"""


class Ocr(BaseHTTPRequestHandler):
    """Each document has three pages. The first request for one page is cut off, and another page is not text."""

    def do_GET(self):
        self.server.paths.append(self.path)
        if self.path == "/acme/1/1" and self.server.paths.count(self.path) == 1:
            return
        self.send_response(200)
        self.end_headers()
        is_page = self.path.count("/") == 3
        self.wfile.write(b"\xff" if self.path == "/acme/3/0" else self.path.encode() if is_page else b"3")

    def log_message(self, *_):
        pass


@pytest.fixture
def ocr():
    with ThreadingHTTPServer(("127.0.0.1", 0), Ocr) as server:
        server.paths = []
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_documents_are_read_for_their_tenants_and_each_index_is_rebuilt_once(logmq_own_broker, ocr, tmp_path):
    broker = logmq_own_broker
    variables = {"BROKER": broker.address, "OCR_URL": f"http://127.0.0.1:{ocr.server_port}"}
    variables["PYTHONPATH"] = str(ROOT / "examples")

    def python(*arguments):
        code, output = run([sys.executable, *arguments], cwd=tmp_path, variables=variables)
        assert code == 0, output

    def work():
        while any(queue.ready for queue in broker.queues("tasks")):
            python("-m", "logmq", "worker", "documents:create_app", "--timeout", "0", "--processes", "2")

    python("-c", UPLOADS)
    broker.queue("tasks", "tasks.queue.default").configure(backoff=0)
    work()
    assert not list(tmp_path.glob("texts/*/index.json"))
    broker.move_time(60)
    work()

    indexes = {path.parent.name: json.loads(path.read_text()) for path in tmp_path.glob("texts/*/index.json")}
    assert indexes == {
        "acme": {document: [f"/acme/{document}/{page}" for page in range(3)] for document in "12"},
        "initech": {"1": [f"/initech/1/{page}" for page in range(3)]},
    }
    assert (ocr.paths.count("/acme/1/1"), ocr.paths.count("/acme/3/0")) == (2, 1)
    assert len(broker.search_jobs(task="documents.search.rebuild_index", state="done")) == 2
    assert {job.task for job in broker.search_jobs(state="failed")} == {
        "documents.reading.read_page",
        "documents.reading.store_text",
    }
