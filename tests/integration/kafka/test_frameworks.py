"""Frameworks on top of Kafka clients ask more of a broker than these do: settings, changelogs, admin."""

import subprocess
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.needs import KAFKA_CLIENTS

pytestmark = [pytest.mark.long, pytest.mark.needs("kafka-frameworks")]

APPS = Path(__file__).parent / "frameworks"
PYTHON = KAFKA_CLIENTS / "frameworks" / "bin" / "python"
"""An environment of their own: they want other versions of the clients than the other tests have."""


def run_app(app: str, broker: BrokerProcess, name: str, *more: str) -> list[str]:
    """The lines that an application printed."""
    command = [str(PYTHON), str(APPS / app), f"127.0.0.1:{broker.port}", name, *more]
    done = subprocess.run(command, capture_output=True, text=True, timeout=55, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
def test_quix_streams_keeps_its_state(broker: BrokerProcess, topic_name: str, guarantee: str) -> None:
    """A stateful application makes its topics and its changelog, and counts each message once."""
    totals = [number * (number + 1) // 2 for number in range(10)]
    assert run_app("quixstreams_app.py", broker, topic_name, guarantee) == [f'{{"total":{total}}}' for total in totals]


def test_faststream_handlers_pass_messages_on(broker: BrokerProcess, topic_name: str) -> None:
    """Each message goes from handler to handler through two topics."""
    assert sorted(map(int, run_app("faststream_app.py", broker, topic_name))) == list(range(0, 20, 2))
