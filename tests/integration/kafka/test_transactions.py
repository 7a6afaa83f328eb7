"""Transactions as client libraries run them: records and the offsets they were made from count together."""

import json
import urllib.request
from collections.abc import Callable

from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import Client
from tests.integration.kafka.driver import Driver
from tests.integration.kafka.message import Message
from tests.support.waiting import until


def seen_over_http(broker: BrokerProcess, topic: str) -> list[str]:
    """The values that other protocols show."""
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.port}/topics/{topic}/records") as answer:
        return [record["value"] for record in json.load(answer)["records"]]


def test_only_committed_transactions_count(
    client_kind: Client, broker: BrokerProcess, kafka: Driver, topic_name: str, start: Callable[[], Driver]
) -> None:
    """A member of a group never receives an aborted record, and nothing is missing or out of order."""
    client_kind.skip_without("transactions")
    kafka.produce("source", [Message(b"%d" % number) for number in range(10)])
    for number in range(6):
        messages = [Message(b"%d-%d" % (number, index)) for index in range(3)]
        kafka.transaction(topic_name, messages, commit=number % 3 != 1, offset=number)
    committed = [f"{number}-{index}" for number in (0, 2, 3, 5) for index in range(3)]
    member = start()
    member.join(f"readers of {topic_name}", topic_name)
    until(lambda: len(member.received()) == len(committed))
    assert [message.value.decode() for message in member.received() if message.value] == committed
    assert seen_over_http(broker, topic_name) == committed
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.port}/groups/workers/offsets") as answer:
        assert [one["offset"] for one in json.load(answer)["offsets"]] == [5]
