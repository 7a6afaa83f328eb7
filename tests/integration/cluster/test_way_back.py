"""A new broker does not keep the previous release out of a cluster by accident."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.compatibility.releases import last_release
from tests.integration.broker import logmq
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.integration.cluster.on_postgresql import url_of

from logmq.wire.protocol import PREVIOUS_PROTOCOL

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture(params=[pytest.param(name, marks=pytest.mark.needs(name)) for name in ("etcd", "postgresql")])
def brokers(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Brokers]:
    """None of them is started yet. Their objects are in a directory."""
    address = request.getfixturevalue("etcd").address if request.param == "etcd" else ""
    with Brokers(tmp_path, address, flags=[LONG_LEASE, "--authentication=off"]) as brokers:
        if request.param == "postgresql":
            brokers.cluster = url_of(request.getfixturevalue("postgresql_directory"))
        yield brokers


@pytest.mark.needs("git-history")
def test_an_older_broker_returns_after_a_new_one_was_alone(brokers: Brokers, tmp_path_factory) -> None:
    """That is the order of events if the new broker reconnects first after an outage."""
    old = last_release(tmp_path_factory)
    first = brokers.start(variables=old)
    brokers.await_share(first)
    first.stop()

    (new,) = brokers.start_some(1)
    brokers.await_share(new, brokers.start(variables=old))


def test_a_start_that_is_refused_for_its_settings_leaves_the_mark_alone(brokers: Brokers, tmp_path: Path) -> None:
    (broker,) = brokers.start_some(1)
    assert logmq("acl", "add", "ada", "read", "topic:t", f"--server=127.0.0.1:{broker.port}")[0] == 0
    broker.stop()
    mark = tmp_path / "objects" / "cluster"
    older = json.loads(mark.read_text()) | {"format": PREVIOUS_PROTOCOL - 1}  # a start raises this number at once
    mark.write_text(json.dumps(older))

    code, words = logmq("serve", f"--cluster={brokers.cluster}", f"--objects={brokers.objects}", "--port=0")
    assert code != 0 and "there are access rules" in words, words
    assert json.loads(mark.read_text()) == older
