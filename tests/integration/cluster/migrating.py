"""A data directory and a cluster to migrate between."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

import pytest
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.processes import Etcd


@dataclass
class Place:
    """A cluster of this test's own and a data directory."""

    data: Path
    cluster: str
    objects: str

    @property
    def flags(self) -> list[str]:
        return [f"--cluster={self.cluster}", f"--objects={self.objects}"]

    @contextmanager
    def local(self, name: str = "data") -> Iterator[BrokerProcess]:
        with BrokerProcess(self.data / name) as broker:
            yield broker

    @contextmanager
    def clustered(self) -> Iterator[BrokerProcess]:
        with BrokerProcess(self.data / "unused", *self.flags) as broker:
            yield broker

    def migrate(self, direction: str, *more: str, name: str = "data") -> tuple[int, str]:
        return logmq("migrate", direction, f"--data-dir={self.data / name}", *self.flags, *more)


@pytest.fixture
def place(etcd: Etcd, tmp_path: Path) -> Place:
    return Place(tmp_path, f"etcd://{etcd.address}/{uuid4().hex}", f"file://{tmp_path / 'objects'}")
