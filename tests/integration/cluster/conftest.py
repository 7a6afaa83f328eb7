"""The services of a cluster for a file of tests."""

from collections.abc import Iterator

import pytest
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.support.postgresql_fixtures import postgresql_directory, postgresql_url  # noqa: F401


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    """One etcd for all tests of a file, which use names of their own."""
    with Etcd(tmp_path_factory.mktemp("etcd")) as etcd:
        yield etcd


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Seaweed]:
    """One S3 server for all tests of a file."""
    with Seaweed(tmp_path_factory.mktemp("seaweed") / "s3") as seaweed:
        seaweed.await_ready()
        yield seaweed


@pytest.fixture
def patient_etcd_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give this process's calls to etcd a minute. A broker repeats a call after two seconds, but a test does not."""
    for module in ("etcd", "etcd_nodes", "etcd_presence"):
        monkeypatch.setattr(f"logmq.storage.cluster.services.{module}.TIMEOUT_S", 60.0)


@pytest.fixture
def patient_postgresql_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """The same for PostgreSQL."""
    monkeypatch.setattr("logmq.runtime.liveness.SILENCE_S", 60.0)
    monkeypatch.setattr("logmq.storage.cluster.services.postgresql.connection._DEFAULTS", {})
