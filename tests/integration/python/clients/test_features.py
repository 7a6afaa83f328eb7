"""A broker announces its features, and a client sends it no job that needs another one."""

import asyncio
import re
from pathlib import Path

import httpx
import pytest

import logmq
from logmq.api.admin import features
from logmq.client.address import parse_address
from logmq.client.features import decodes_records, keeps_results
from logmq.client.http_link import HttpLink
from logmq.storage.member_features import ALL_FEATURES
from logmq.storage.sole_member import SoleMember
from logmq.wire.features import Feature

TOPIC = "tasks.queue.default"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def questions(monkeypatch):
    """The names of the functions with which the client has asked for features."""
    asked = []

    def note(name):
        ask = getattr(features, name)
        monkeypatch.setattr(features, name, lambda *arguments: asked.append(name) or ask(*arguments))

    note("announced_features")
    note("probe_job_conditions")
    return asked


def announced(broker):
    return httpx.get(f"http://{broker.address}/broker", verify=False).json()["features"]


def test_the_reference_lists_the_features_that_the_broker_announces(broker):
    page = (Path(__file__).parents[4] / "docs/reference/http.md").read_text()
    section = page.partition("## Features")[2].partition("\n## ")[0]
    assert announced(broker) == re.findall(r"^\| `(\w+)`", section, re.MULTILINE) == list(Feature)


@pytest.mark.parametrize(
    ("ability", "feature"),
    [
        ("keeps_results", "job_results"),
        ("keeps_records", "job_conditions"),
        ("knows_max_per_key", "max_per_key"),
        ("checks_conditions", "conditional_appends"),
        ("rate_per_key", "rate_per_key"),
        ("debounce", "debounce"),
    ],
)
def test_a_feature_is_announced_only_if_all_brokers_have_it(broker, monkeypatch, ability, feature):
    monkeypatch.setattr(SoleMember, "features", ALL_FEATURES - {ability})
    assert set(Feature) - set(announced(broker)) == {feature}


def test_a_client_asks_once_for_each_connection_and_only_if_a_job_needs_it(broker, questions):
    with logmq.Client(broker.address) as mq:
        task = mq.task(name="index")(lambda: None)
        task.using(priority=1).enqueue()
        assert questions == []

        task.using(unique=True).enqueue()
        mq.enqueue_many([task.using(expires=60).bind()])
        assert questions == ["announced_features"]

        broker.restart()
        task.enqueue()  # by which the client has noticed the end of its connection
        task.using(unique=True).enqueue()
        task.using(unique=True).enqueue()
        assert questions == ["announced_features"] * 2


def test_a_client_learns_that_an_upgrade_has_ended_while_its_connection_stays(broker, monkeypatch):
    task = broker.task(name="index", unique=True)(lambda: None)
    with monkeypatch.context() as upgrade:
        upgrade.setattr(SoleMember, "features", ALL_FEATURES - {"keeps_records"})
        with pytest.raises(logmq.RequestError, match="too old to run jobs with after=, unique="):
            task.enqueue()
    task.enqueue()
    assert len(list(broker.topic(TOPIC).read())) == 1


def test_a_broker_that_announces_nothing_is_probed_once(broker, monkeypatch, questions):
    monkeypatch.setattr("logmq.protocols.kafka.handlers.handshake.features_of", lambda _: ())
    task = broker.task(name="index", unique=True)(lambda: None)
    task.enqueue()
    task.enqueue()
    assert questions == ["announced_features", "probe_job_conditions"]


def test_commands_trust_the_announcement_and_probe_a_broker_without_one(broker, monkeypatch):
    async def ask():
        async with HttpLink(parse_address(broker.address), 60) as link:
            return await decodes_records(link, "t"), await keeps_results(link, "g", "t")

    broker.queue("g", "t").create()
    assert asyncio.run(ask()) == (True, True)
    monkeypatch.setattr("logmq.protocols.http.handlers.broker.features_of", lambda _: [Feature.MAX_PER_KEY])
    assert asyncio.run(ask()) == (False, False)
    monkeypatch.setattr("logmq.protocols.http.handlers.broker.features_of", lambda _: [])
    assert asyncio.run(ask()) == (True, True)
