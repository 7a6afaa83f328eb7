"""The long job of examples/documents, with real workers, a web server and a browser."""

import json
import signal
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx2
import pytest
from tests.integration.broker import environment
from tests.needs import ROOT
from tests.support.browser import browser_tab
from tests.support.waiting import until

PAGE_COUNT = 200
TEXTS = [f"text {number}" for number in range(PAGE_COUNT)]
SIGNALS = {30: signal.SIGTERM, 70: signal.SIGKILL, 110: signal.SIGTERM, 150: signal.SIGKILL}
"""What a worker gets while it waits for a page."""


class Ocr(BaseHTTPRequestHandler):
    def do_GET(self):
        body = str(PAGE_COUNT)
        if self.path.count("/") == 3:
            number = int(self.path.rpartition("/")[2])
            self.server.pages.append(number)
            if number in SIGNALS:
                self.server.may_answer[number].wait(90)
            body = TEXTS[number]
        self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode())


@pytest.fixture
def ocr():
    with ThreadingHTTPServer(("127.0.0.1", 0), Ocr) as server:
        server.pages = []
        server.may_answer = {number: threading.Event() for number in SIGNALS}
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def running(logmq_own_broker, ocr, tmp_path):
    variables = {
        "BROKER": logmq_own_broker.address,
        "OCR_URL": f"http://127.0.0.1:{ocr.server_port}",
        "PYTHONPATH": str(ROOT / "examples"),
    }

    @contextmanager
    def run(*arguments, **options):
        command = [sys.executable, "-m", *arguments]
        with subprocess.Popen(command, cwd=tmp_path, env=environment(variables), **options) as process:
            try:
                yield process
            finally:
                process.kill()

    return run


@pytest.fixture
def site(running):
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        running("uvicorn", "documents.web:app", "--fd", str(listener.fileno()), pass_fds=[listener.fileno()]),
        httpx2.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=90) as client,
    ):
        yield client


def fields(response, name):
    return [line.removeprefix(f"{name}: ") for line in response.text.splitlines() if line.startswith(f"{name}: ")]


@pytest.mark.needs("chromium")
def test_only_a_kill_repeats_a_page_and_a_browser_shows_each_once(logmq_own_broker, ocr, running, site, tmp_path):
    uuid = site.post("/tenants/acme/transcripts?document=1").json()
    logmq_own_broker.queue("tasks", "tasks.queue.default").configure(backoff=0)
    work = ("logmq", "worker", "documents:create_app")

    def interrupt_at(number):
        with running(*work, stderr=subprocess.PIPE, text=True) as worker:
            until(lambda: number in ocr.pages)
            until(lambda: tab.texts("li") == TEXTS[:number])
            tab.reload()
            worker.send_signal(SIGNALS[number])
            any("stopping" in line for line in worker.stderr)  # or until it is dead
            ocr.may_answer[number].set()
            assert worker.wait(90) in {0, -signal.SIGKILL}
        logmq_own_broker.move_time(60)  # so that the lock of a killed worker expires

    with browser_tab(tmp_path / "browser") as tab:
        tab.open(f"{site.base_url}/transcripts/{uuid}")
        for number in SIGNALS:
            interrupt_at(number)
        with running(*work):
            until(lambda: tab.texts("p") == ["done"])
        assert tab.texts("li") == TEXTS
        assert ocr.pages == sorted([*range(PAGE_COUNT), 70, 150])

        whole = site.get(f"/transcripts/{uuid}/pages")
        assert [json.loads(data)["text"] for data in fields(whole, "data")[:-1]] == TEXTS
        rest = site.get(f"/transcripts/{uuid}/pages", headers={"Last-Event-ID": fields(whole, "id")[99]})
        assert fields(rest, "data") == fields(whole, "data")[100:]

        # A kill between the send and the save leaves a page in the topic twice.
        logmq_own_broker.topic("pages", dict).send({"number": PAGE_COUNT - 1, "text": "again"}, key=uuid)
        tab.reload()
        until(lambda: tab.texts("p") == ["done"])
        assert tab.texts("li") == [*TEXTS[:-1], "again"]


@pytest.fixture
def transcript(logmq_own_broker, site):
    """The path of a job that has ended with three pages. A worker that was frozen has then repeated the first."""
    uuid = site.post("/tenants/acme/transcripts?document=1").json()
    logmq_own_broker.job(uuid).cancel()
    for number in (0, 1, 2, 0):
        logmq_own_broker.topic("pages", dict).send({"number": number, "text": TEXTS[number]}, key=uuid)
    return f"/transcripts/{uuid}"


@pytest.mark.needs("chromium")
def test_a_page_that_is_repeated_late_removes_no_others(site, transcript, tmp_path):
    with browser_tab(tmp_path / "browser") as tab:
        tab.open(f"{site.base_url}{transcript}")
        until(lambda: tab.texts("p") == ["cancelled"])
        assert tab.texts("li") == TEXTS[:3]


@pytest.mark.needs("chromium")
def test_the_browser_tries_again_after_the_error_of_a_proxy(site, transcript, tmp_path):
    errors = [502]

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path.endswith("/pages") and errors:
                self.send_error(errors.pop())
                return
            response = site.get(self.path)
            head = f"HTTP/1.0 200 OK\r\nContent-Type: {response.headers['content-type']}\r\n\r\n"
            self.wfile.write(head.encode() + response.content)

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy, browser_tab(tmp_path / "browser") as tab:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        try:
            tab.open(f"http://127.0.0.1:{proxy.server_port}{transcript}")
            until(lambda: tab.texts("p") == ["cancelled"])
        finally:
            proxy.shutdown()


@pytest.mark.slow
def test_a_stream_starts_over_if_its_last_event_is_gone(site, transcript):
    resumed = site.get(f"{transcript}/pages", headers={"Last-Event-ID": "0-999"})
    assert resumed.text == site.get(f"{transcript}/pages").text


@pytest.mark.slow
def test_a_stream_starts_over_if_another_page_has_the_offset_of_its_last_event(logmq_own_broker, site, transcript):
    last_id = fields(site.get(f"{transcript}/pages"), "id")[1]
    logmq_own_broker.delete_topic("pages")
    logmq_own_broker.move_time(1)
    pages = [{"number": number, "text": "new"} for number in range(3)]
    logmq_own_broker.topic("pages", dict).send_many(pages, key=transcript.rpartition("/")[2])

    resumed = site.get(f"{transcript}/pages", headers={"Last-Event-ID": last_id})
    assert [json.loads(data) for data in fields(resumed, "data")[:-1]] == pages


OUTAGE = """
import logmq
from documents import create_app

class Outage(logmq.Middleware):
    def running(self, call):
        raise logmq.TimedOut("cannot save the bookmark")

mq = create_app()
mq.middleware = [Outage()]
"""


@pytest.mark.slow
def test_a_transcript_is_retried_after_an_outage_of_the_broker(logmq_own_broker, running, site, tmp_path):
    job = logmq_own_broker.job(site.post("/tenants/acme/transcripts?document=1").json())
    (tmp_path / "outage.py").write_text(OUTAGE)
    with running("logmq", "worker", "outage:mq"):
        until(lambda: "TimedOut" in (job.status().error or ""))
    assert job.status().state != "failed"
