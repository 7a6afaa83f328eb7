"""`logmq topic` and `logmq group` on ports that accept only one protocol."""

import json

import pytest
from tests.integration.broker import BrokerProcess
from tests.unit.cli.logmq_command import logmq

from logmq import Client


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    listen = "--listen=http://127.0.0.1:0,text://127.0.0.1:0"
    with BrokerProcess(tmp_path_factory.mktemp("ports"), listen) as broker:
        yield {
            "http": broker.output.wait_for(r":(\d+), for HTTP")[1],
            "text": broker.output.wait_for(r":(\d+), for .*text")[1],
            "any": str(broker.port),
        }


@pytest.fixture
def run(ports, capsys):
    def run(scheme, line):
        assert logmq(*line.split(), "--server", ports[scheme]) == 0
        return json.loads(capsys.readouterr().out or "null")

    return run


@pytest.mark.parametrize("scheme", ["http", "text"])
def test_topics_and_groups_are_managed_with_either_protocol(run, scheme):
    run(scheme, "topic create t -p 2 --stored-as plain -s segment.ms=1h")
    run(scheme, "topic alter t -p 3 -s retention.ms=1d -r segment.ms")
    topic = run(scheme, "topic describe t --format json")
    assert topic["format"] == "plain"
    assert topic["settings"]["retention.ms"] == {"value": 86_400_000, "from": "topic"}
    assert topic["settings"]["segment.ms"]["from"] == "default"

    run(scheme, "group seek g t latest")
    assert [one["offset"] for one in run(scheme, "group describe g --format json")["offsets"]] == [0, 0, 0]

    run(scheme, "group delete g -y")
    run(scheme, "topic delete t -y")
    assert "g" not in [one["name"] for one in run(scheme, "group list --format json")]
    assert "t" not in [one["name"] for one in run(scheme, "topic list --format json")]


def test_both_protocols_report_the_same_settings_and_members(run, ports):
    run("http", "topic create same -s flush.ms=1 -s cleanup.policy=compact,delete -s retention.bytes=1GiB")
    with Client(f"127.0.0.1:{ports['any']}") as log, log.topic("same").subscribe("same") as messages:
        log.topic("same").send(b"a", key="k")
        next(messages)
        for command, field in [("topic", "settings"), ("group", "readers"), ("group", "members")]:
            line = f"{command} describe same --format json"
            assert run("http", line)[field] == run("text", line)[field]


@pytest.mark.parametrize("scheme", ["http", "text"])
def test_partitions_may_be_given_as_a_setting(run, scheme):
    run(scheme, f"topic create {scheme} -s partitions=2")
    run(scheme, f"topic alter {scheme} -s partitions=5")
    assert len(run(scheme, f"topic describe {scheme} --format json")["partitions"]) == 5


def test_moving_a_queue_on_a_text_port_asks_for_http(run, ports, capsys):
    run("http", "topic create jobs")
    with Client(f"127.0.0.1:{ports['any']}") as log:
        log.queue("workers", "jobs").create()
    assert logmq("group", "seek", "workers", "jobs", "earliest", "--server", ports["text"]) != 0
    assert "HTTP" in capsys.readouterr().err
