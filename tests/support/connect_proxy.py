"""An HTTP proxy that needs a login, and answers every CONNECT with a connection to one port of this machine."""

import socket
import threading
from base64 import b64encode
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from select import select


class _Handler(BaseHTTPRequestHandler):
    def do_CONNECT(self):
        if self.headers["Proxy-Authorization"] != "Basic " + b64encode(b"ada:p@ss").decode():
            self.send_error(407)
            return
        self.server.targets.add(self.path)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.server.target_port)) as far:
            self.send_response(200)
            self.end_headers()
            other = {far: self.request, self.request: far}
            while data := (source := select(list(other), [], [])[0][0]).recv(65536):
                other[source].sendall(data)

    def log_message(self, *_):
        pass


class ConnectProxy(ThreadingHTTPServer):
    """Runs until the end of its block. `targets` has the addresses that clients have asked for."""

    def __init__(self, target_port):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.target_port = target_port
        self.targets = set()
        self.variables = {"https_proxy": f"http://ada:p%40ss@127.0.0.1:{self.server_port}", "no_proxy": ""}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
