"""A declared topic of a cluster becomes plain, in a partition that only one broker leads."""

import pytest
from tests.integration.cluster.on_postgresql import brokers_on, url_of
from tests.support import postgresql_fixtures
from tests.support.waiting import until

import logmq

postgresql_directory = postgresql_fixtures.postgresql_directory


@pytest.mark.needs("postgresql")
def test_each_broker_warns(postgresql_directory, tmp_path):
    topics = "--topics=keyed partitions=3; keyless partitions=3"
    with brokers_on(url_of(postgresql_directory), tmp_path, topics) as brokers, logmq.Client(brokers.servers) as mq:
        mq.topic("keyed").send(b"x", key="k")
        mq.topic("keyless").send(b"x", partition=2)
        for broker in brokers.running.values():
            until(lambda broker=broker: "topic keyless had no key" in broker.output.text)
            assert broker.output.text.count("has become plain") == 1
