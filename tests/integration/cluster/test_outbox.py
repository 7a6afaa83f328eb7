"""The relays of outboxes under faults, on a cluster whose brokers are killed."""

import pytest
import sqlalchemy as sa
from tests.integration.cluster.brokers import Brokers
from tests.integration.outbox.shop import new_shop
from tests.integration.outbox.test_takeovers import relays, run_with_faults  # noqa: F401 - a fixture

import logmq


@pytest.mark.long
def test_relays_under_faults(etcd, tmp_path, relays):  # noqa: F811
    def fail_over() -> None:
        brokers.leader("prices").kill()
        brokers.revive()

    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        with logmq.Client(brokers.servers, timeout=100) as first, logmq.Client(brokers.servers, timeout=100) as second:
            shops = [new_shop(first, engine), new_shop(second, engine, table_name="other_outbox")]
            run_with_faults(shops, relays, 0, fail_over)
