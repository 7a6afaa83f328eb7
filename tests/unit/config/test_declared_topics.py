"""The setting `topics`."""

import json
import re
from urllib.request import urlopen

import pytest
from tests.needs import ROOT
from tests.support.waiting import until

import logmq
from logmq.config import load_config
from logmq.errors import InvalidConfig


def test_the_two_examples_of_the_manual_say_the_same(tmp_path):
    section = (ROOT / "docs/reference/settings.md").read_text().partition("### Declared topics")[2]
    (file := tmp_path / "logmq.toml").write_text(re.search("(?s)```toml\n(.*?)```", section)[1])
    variables = {"LOGMQ_TOPICS": re.search("LOGMQ_TOPICS='(.*)'", section)[1]}
    expected = ("shop.orders partitions=3 format=batch retention.ms=7d", "shop.prices cleanup.policy=compact")
    assert load_config({}, {}, file).topics == load_config({}, variables).topics == expected


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("topics = 'a,b'", "semicolon"),
        ("topics = 'a b'", "semicolon"),
        ("topics = ['a', 'a']", "declared twice"),
        ("topics = 'a partitions=0'", "partitions must be"),
        ("topics = 'a retention.ms=soon'", "'soon' is not allowed"),
        ("topics = 'a format=json'", "plain or batch"),
        ("topics = 'a/b'", "a/b"),
        ("topics = '__consumer_offsets'", "__consumer_offsets"),
        ("[topics.a]", r"\[\[topics\]\]"),
        ("[[topics]]\npartitions = 3", "name ="),
        ("[[topics]]\nname = 'a'\nport = 9000", "port.*no such setting"),
    ],
)
def test_a_mistake_stops_the_start(tmp_path, text, reason):
    (file := tmp_path / "logmq.toml").write_text(text)
    with pytest.raises(InvalidConfig, match=reason):
        load_config({}, {}, file)


def test_missing_topics_are_created_and_differences_are_only_reported(tmp_path):
    def problems():
        with urlopen(f"http://{broker.address}/broker") as response:
            return json.dumps(json.load(response)["problems"])

    with logmq.Broker(tmp_path, topics="a partitions=2 retention.ms=7d; b format=batch") as broker:
        assert broker.describe_topic("b").format == "batch"
        assert problems() == "[]"
    with logmq.Broker(tmp_path, topics=["a partitions=3 retention.ms=1d", "c"]) as broker:
        assert sorted(broker.topics()) == ["a", "b", "c"]
        assert "a has partitions=2 instead of 3, retention.ms=7d instead of 1d" in problems()
        broker.alter_topic("a", partitions=3, settings={"retention.ms": "24h"})
        assert problems() == "[]"


@pytest.mark.slow
def test_a_topic_with_several_partitions_that_becomes_plain_is_logged(tmp_path, caplog):
    def warned():
        return [one.reason for one in caplog.records if "has become plain" in one.getMessage()]

    topics = "keyless partitions=3; keyed partitions=3; single; chosen partitions=3 format=plain; gone partitions=2"
    with logmq.Broker(tmp_path, topics=topics) as broker:
        broker.topic("keyed").send(b"x", key="k")
        broker.delete_topic("gone")
        for name in ("keyed", "single", "chosen", "keyless", "keyless"):
            broker.topic(name).send(b"x")
        until(warned)
    with logmq.Broker(tmp_path, topics=topics):
        until(lambda: len(warned()) > 1)
    assert ["topic keyless had no key" in reason for reason in warned()] == [True, True]
