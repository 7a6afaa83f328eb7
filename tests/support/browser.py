"""One tab of a headless Chromium, driven by its DevTools protocol. It can reach only 127.0.0.1."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import httpx2
from tests.needs import CHROMIUM_NAMES
from tests.support.waiting import until
from websockets.sync.client import connect

_FLAGS = [
    "--headless",
    "--no-sandbox",  # it does not work for root, who runs the tests in containers
    "--disable-gpu",
    "--disable-background-networking",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--remote-debugging-port=0",
]


class Tab:
    def __init__(self, socket):
        self._socket = socket

    def open(self, url):
        self._call("Page.navigate", url=url)

    def reload(self):
        self._evaluate("window.isOld = true")
        self._call("Page.reload")
        until(lambda: self._evaluate("!window.isOld"))

    def texts(self, selector):
        return self._evaluate(f"[...document.querySelectorAll({selector!r})].map(one => one.textContent)")

    def _evaluate(self, expression):
        """None while the page is being replaced."""
        return self._call("Runtime.evaluate", expression=expression, returnByValue=True).get("result", {}).get("value")

    def _call(self, method, **parameters):
        self._socket.send(json.dumps({"id": 1, "method": method, "params": parameters}))
        while "id" not in (answer := json.loads(self._socket.recv(90))):
            pass
        return answer.get("result", {})


@contextmanager
def browser_tab(directory):
    program = os.environ.get("CHROMIUM") or next(filter(shutil.which, CHROMIUM_NAMES))
    command = [program, *_FLAGS, f"--user-data-dir={directory}", "about:blank"]
    with subprocess.Popen(command, start_new_session=True) as process:
        try:
            file = directory / "DevToolsActivePort"
            until(lambda: file.exists() and file.read_text())
            port = file.read_text().split()[0]
            tab = httpx2.put(f"http://127.0.0.1:{port}/json/new", timeout=90, trust_env=False).json()
            with connect(tab["webSocketDebuggerUrl"], proxy=None, open_timeout=90) as socket:
                yield Tab(socket)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
