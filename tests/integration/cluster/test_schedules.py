"""Schedules in a cluster: failovers, migrations, and brokers of an earlier version."""

import time
from collections import defaultdict
from itertools import pairwise
from pathlib import Path

import httpx2
import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.migrating import Place, place  # noqa: F401 - a fixture
from tests.integration.cluster.processes import Etcd

import logmq
from logmq.model import SCHEDULES_TOPIC

pytestmark = pytest.mark.long

NAMES = [f"s{number}" for number in range(12)]


def await_ticks(topic: logmq.Topic[bytes], names: list[str]) -> None:
    """Wait for a new tick of each schedule, and check that none was repeated or has moved."""
    now_ms, times = time.time() * 1000, defaultdict(list)
    with topic.subscribe(timeout=90) as messages:
        for message in messages:
            times[message.headers["logmq-schedule"]].append(int(message.headers["logmq-schedule-time"]))
            if all(times[name] and times[name][-1] > now_ms for name in names):
                break
        else:
            pytest.fail(f"no new ticks: {topic.schedules()}")
    for name in names:
        assert all(first < second and (second - first) % 1000 == 0 for first, second in pairwise(times[name]))


def test_ticks_are_sent_once_while_leaders_are_killed(etcd: Etcd, tmp_path: Path) -> None:
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(3)
        with logmq.Client(brokers.servers, timeout=120) as log:
            log.create_topic("t", 6)
            topic = log.topic("t")
            for name in NAMES:
                topic.schedule(name, b"x", every=1)
            for led in (SCHEDULES_TOPIC, "t", SCHEDULES_TOPIC):
                await_ticks(topic, NAMES)
                brokers.running[brokers.leaders(led)[0]].kill()
                await_ticks(topic, NAMES)
                brokers.revive()
                brokers.await_share(*brokers.running.values())
        for port in brokers.ports:
            with logmq.Client(f"127.0.0.1:{port}") as log:
                assert [one.name for one in log.topic("t").schedules()] == sorted(NAMES)
            listed = httpx2.get(f"http://127.0.0.1:{port}/schedules?messages=true", trust_env=False).json()
            assert {one["message"]["value"] for one in listed["schedules"]} == {"x"}
        with logmq.Client(brokers.servers) as log:
            log.delete_topic("t")
            assert log.topic("t").schedules() == []


def test_schedules_are_migrated_in_both_directions(place: Place) -> None:  # noqa: F811
    with place.local() as broker, logmq.Client(f"127.0.0.1:{broker.port}") as log:
        log.topic("t").schedule("s", b"x", every=1)
        await_ticks(log.topic("t"), ["s"])
    for direction, name, start in [("to-cluster", "data", place.clustered), ("to-local", "back", None)]:
        code, words = place.migrate(direction, name=name)
        assert code == 0, words
        with start() if start else place.local(name) as broker, logmq.Client(f"127.0.0.1:{broker.port}") as log:
            await_ticks(log.topic("t"), ["s"])
