"""The scenarios that every Kafka client goes through on one broker, on three that all lead partitions and groups."""

from collections.abc import Iterator

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.kafka.conftest import client_kind, kafka, login, start, topic_name, way  # noqa: F401
from tests.integration.kafka.test_groups import *  # noqa: F403
from tests.integration.kafka.test_partitions import *  # noqa: F403
from tests.integration.kafka.test_produce_and_fetch import *  # noqa: F403

pytestmark = pytest.mark.long

del broker  # noqa: F821 - it is one alone
del test_codecs  # noqa: F821 - it looks into the files of a data directory


@pytest.fixture(scope="module", name="broker")
def one_of_three(etcd: Etcd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The broker that clients are told of; the flags are those of the scenarios on one."""
    flags = ("--partition-count=12", "--consumer-session-timeout-ms=6s", "--consumer-heartbeat-interval-ms=500ms")
    with Brokers(tmp_path_factory.mktemp("three"), etcd.address, flags=flags) as brokers:
        yield brokers.start_some(3)[0]
