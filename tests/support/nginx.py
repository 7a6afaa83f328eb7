"""A real nginx as the router of a hosting platform: it ends TLS, speaks only HTTP, and takes turns among brokers."""

import shutil
import signal
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from tests.support.certificates import Authority
from tests.support.ports import free_ports
from tests.support.waiting import until

_CONFIG = """
daemon off;
pid nginx.pid;
error_log nginx.log notice;
worker_shutdown_timeout {drain_ms}ms;
events {{}}
http {{
    access_log access.log;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    upstream brokers {{ {servers} }}
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate {pair.certificate};
        ssl_certificate_key {pair.key};
        proxy_http_version 1.1;
        proxy_set_header Host {host};
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection $http_connection;
        proxy_read_timeout {idle_s}s;
        location / {{ proxy_pass http://brokers; }}
        location /logmq/ {{ proxy_pass http://brokers/; }}
    }}
}}
"""


class Nginx:
    """Runs until the end of its block. `brokers` are addresses such as `127.0.0.1:8080`."""

    def __init__(self, directory: Path, brokers: Iterable[str], idle_s: int = 60, drain_ms: int = 100) -> None:
        self._drain_ms = drain_ms
        self._directory = directory / "nginx"
        self._directory.mkdir()
        self._idle_s = idle_s
        authority = Authority(self._directory)
        self._pair = authority.sign("router")
        self.host = "$http_host"
        """What brokers get as the header Host, from the next `switch` on."""
        self.ca = authority.file
        (self.port,) = free_ports(1)
        self.url = f"wss://127.0.0.1:{self.port}?ca={self.ca}"

        self._configure(brokers)
        self._log = self._directory / "nginx.log"
        self._log.touch()
        program = shutil.which("nginx") or "/usr/sbin/nginx"
        self._process = subprocess.Popen([program, "-p", self._directory, "-c", "nginx.conf", "-e", self._log])
        until(lambda: "start worker process" in self._log.read_text() or self._process.poll() is not None)
        assert self._process.poll() is None, self._log.read_text()

    def reload(self, brokers: Iterable[str]) -> None:
        """Route to these brokers. Returns when all earlier connections have been cut."""
        exit_count = self._exit_count()
        self.switch(brokers)
        until(lambda: self._exit_count() > exit_count)

    def switch(self, brokers: Iterable[str]) -> None:
        """Begin to route new connections to these brokers. Earlier ones are cut after `drain_ms`."""
        self._configure(brokers)
        self._process.send_signal(signal.SIGHUP)

    @contextmanager
    def showing_default_certificate(self, brokers: list[str]) -> Iterator[None]:
        """Within the block, new connections get a certificate that no client trusts."""
        own = self._pair
        (directory := self._directory / "default").mkdir()
        self._pair = Authority(directory).sign("default")
        self.switch(brokers)
        yield
        self._pair = own
        self.switch(brokers)

    def requests(self) -> str:
        """The access log, which has a WebSocket once it has ended."""
        return (self._directory / "access.log").read_text()

    def _exit_count(self) -> int:
        return self._log.read_text().count("exited with code")

    def _configure(self, brokers: Iterable[str]) -> None:
        servers = " ".join(f"server {broker} max_fails=0;" for broker in brokers)
        config = _CONFIG.format(
            host=self.host,
            servers=servers,
            port=self.port,
            pair=self._pair,
            idle_s=self._idle_s,
            drain_ms=self._drain_ms,
        )
        (self._directory / "nginx.conf").write_text(config)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait()
