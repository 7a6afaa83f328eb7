"""Kafka's clients on a topic that is wide enough for fetch sessions. Those of Java and kafka-python use them."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.integration.kafka.clients import CLIENTS, Client
from tests.integration.kafka.driver import EARLIEST
from tests.support.waiting import until

from logmq.protocols.kafka.fetch_sessions import FetchSessions
from logmq.testing import Broker

COUNT = 40
WITH_SESSIONS = [
    pytest.param(one, id=one.name, marks=pytest.mark.needs(*one.needs))
    for one in CLIENTS
    if one.name in {"java", "kafka-python"}
]


@pytest.mark.slow
@pytest.mark.parametrize("library", WITH_SESSIONS)
def test_a_consumer_gets_all_messages_in_one_session(library: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    epochs = [0]
    begin = FetchSessions.begin

    def noting(sessions, frame, request, context):
        epochs.append(request.session_epoch)
        return begin(sessions, frame, request, context)

    monkeypatch.setattr(FetchSessions, "begin", noting)
    with Broker() as broker, ThreadPoolExecutor(1) as pool:
        broker.create_topic("wide", COUNT)
        with library.start(int(broker.address.rpartition(":")[2])) as kafka:
            found = pool.submit(kafka.consume, "wide", 5 * COUNT, dict.fromkeys(range(COUNT), EARLIEST))
            until(lambda: max(epochs) > 1, 60)
            for number in range(5 * COUNT):
                broker.topic("wide").send(b"%d" % number, partition=number % COUNT)
            messages = sorted(found.result(), key=lambda one: (one.offset, one.partition))

        assert [int(one.value) for one in messages] == list(range(5 * COUNT))
        assert [epoch for epoch in epochs if epoch > 0] == list(range(1, max(epochs) + 1))
        assert broker._thread().started.broker.metrics.kafka["Fetch"].errors == {}
