"""Temporary credentials from an agent on the machine, which is down at times."""

import asyncio
import json
import os
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.integration.backup.s3_server import S3Server
from tests.support.clocks import MovedClock

from logmq.storage.objects import remote
from logmq.storage.objects.connecting import open_objects
from logmq.storage.objects.contract import ServiceTimeout
from logmq.storage.objects.renewal import agent_of

_ROLES = "/latest/meta-data/iam/security-credentials/"


class Agent(ThreadingHTTPServer):
    """Speaks the protocols of EKS Pod Identity and of EC2. Its credentials are so short-lived that renewal is due."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.key_id = "first"
        self.is_down = False
        self.failure_count = 0
        self.clock = MovedClock(int(datetime.now(UTC).timestamp() * 1000))

    def credentials(self) -> str:
        expiration = datetime.fromtimestamp(self.clock.now_ms() / 1000, UTC) + timedelta(seconds=290)
        fields = {"AccessKeyId": self.key_id, "SecretAccessKey": "s", "Token": "t", "Code": "Success"}
        return json.dumps(fields | {"Expiration": expiration.strftime("%Y-%m-%dT%H:%M:%SZ")})


class _Handler(BaseHTTPRequestHandler):
    server: Agent

    def log_message(self, *arguments: object) -> None:
        pass

    def _serve(self) -> None:
        token = self.headers["Authorization"] or self.headers["X-aws-ec2-metadata-token"]
        answers = {
            ("GET", "/pod", "pod-token"): self.server.credentials(),
            ("PUT", "/latest/api/token", None): "session",
            ("GET", _ROLES, "session"): "role",
            ("GET", f"{_ROLES}role", "session"): self.server.credentials(),
        }
        if self.server.is_down:
            self.server.failure_count += 1
            self.send_error(503)
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(answers[self.command, self.path, token].encode())

    do_GET = do_PUT = _serve


@pytest.fixture(params=["pod", "instance"])
def services(request, tmp_path, monkeypatch):
    with S3Server() as s3, Agent() as agent:
        threading.Thread(target=agent.serve_forever, args=(0.01,), daemon=True).start()
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("AWS_ENDPOINT", s3.variables["AWS_ENDPOINT"])
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", agent.url if request.param == "instance" else f"{agent.url}/wrong")
        if request.param == "pod":
            (tmp_path / "token").write_text("pod-token")
            monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", f"{agent.url}/pod")
            monkeypatch.setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", str(tmp_path / "token"))
        monkeypatch.setattr(remote, "SYSTEM_CLOCK", agent.clock, raising=False)
        yield s3, agent
        agent.shutdown()


async def test_credentials_are_used_while_they_are_valid(services):
    """No request fails while the agent is down. Once it is back, they are replaced."""
    s3, agent = services
    objects = open_objects("s3://test/a")
    await objects.put("x", b"x")

    async def put_a_moment_later():
        await asyncio.sleep(0.02)  # or the credentials expire while the thread that renews them waits for a processor
        agent.clock.advance(0.1)
        await objects.put("x", b"x")

    agent.is_down = True
    agent.key_id = "second"
    while agent.failure_count < 2:
        await put_a_moment_later()
    assert set(s3.key_ids) == {"first"}

    agent.is_down = False
    while s3.key_ids[-1] != "second":
        await put_a_moment_later()


async def test_expired_credentials_are_not_used(services):
    """The error blames the agent, and not the object store."""
    _, agent = services
    objects = open_objects("s3://test/a")
    await objects.put("x", b"x")

    agent.is_down = True
    agent.clock.advance(290)
    with pytest.raises(ServiceTimeout, match="the agent that issues credentials cannot be used"):
        while True:  # the client has a cache of its own, for a tenth of a second
            await objects.put("x", b"x")


@pytest.mark.parametrize(
    "variables",
    [
        {"AWS_ACCESS_KEY_ID": "a"},
        {"AWS_SKIP_SIGNATURE": "true"},
        {"AWS_WEB_IDENTITY_TOKEN_FILE": "a", "AWS_ROLE_ARN": "b"},
    ],
)
def test_no_agent_is_asked_if_there_are_other_credentials(variables):
    assert agent_of(variables | {"AWS_METADATA_ENDPOINT": "http://127.0.0.1:1"}) is None
