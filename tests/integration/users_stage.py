"""A broker that requires logins, with users of limited rights."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.integration.python.programs import add_root

import logmq
from logmq.client import Client as TextClient
from logmq.testing import Broker
from logmq.wire.acl import parse_rule

PASSWORD = "correct horse"
QUEUE = "/groups/g/queues/t"


class Stage:
    """A broker with a superuser, and with `ada`, who may read topic `t` in group `g`."""

    def __init__(self, broker: Broker, log: logmq.Client, admin: TextClient, http: httpx2.Client) -> None:
        self.broker, self.log, self.admin, self.http = broker, log, admin, http
        admin.add_user("ada", PASSWORD)
        self.allow("read topic:t", "read group:g")

    def allow(self, *rights: str) -> None:
        for right in rights:
            self.admin.add_acl(parse_rule(f"allow User:ada {right}"))

    def call(self, method: str, path: str, user: str = "root", **options: Any) -> httpx2.Response:
        return self.http.request(method, path, auth=(user, PASSWORD), **options)

    def reject(self, count: int = 1) -> None:
        """Let `ada` take jobs and reject them."""
        jobs = self.call("POST", f"{QUEUE}/take", "ada", params={"count": count}).json()["jobs"]
        body = {"receipts": [job["receipt"] for job in jobs]}
        assert (len(jobs), self.call("POST", f"{QUEUE}/reject", "ada", json=body).status_code) == (count, 204)

    def values(self, topic: str) -> list[bytes]:
        return [message.value for message in self.log.topic(topic).read()]

    def problems(self) -> list[str]:
        return self.log.queue("g", "t").info().problems


@pytest.fixture(scope="module")
def directory_with_root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    add_root(data := tmp_path_factory.mktemp("rights") / "data")
    return data


@pytest.fixture
def stage(directory_with_root: Path, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Stage]:
    settings = {"authentication": "required"} | getattr(request, "param", {})
    with (
        Broker(shutil.copytree(directory_with_root, tmp_path / "data"), **settings) as broker,
        logmq.Client(broker.address, user="root", password=PASSWORD) as log,
        TextClient(f"logmq://root:correct%20horse@{broker.address}") as admin,
        httpx2.Client(
            base_url=f"http://{broker.address}", trust_env=False, verify=False, headers={"Connection": "close"}
        ) as http,
    ):
        yield Stage(broker, log, admin, http)
