"""Every broker of a cluster answers for an outbox, and a new coordinator still expects its relay."""

import httpx2
import sqlalchemy as sa
from tests.integration.cluster.brokers import Brokers
from tests.integration.outbox.shop import new_shop
from tests.support.waiting import until

import logmq


def has_metrics(broker) -> bool:
    return "logmq_outbox_unattended_seconds{" in httpx2.get(f"http://127.0.0.1:{broker.port}/metrics", timeout=60).text


def test_an_outbox_outlives_its_coordinator(etcd, tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    with Brokers(tmp_path, etcd.address) as brokers:
        both = brokers.start_some(2)
        httpx2.put(
            f"http://127.0.0.1:{both[0].port}/groups/tasks/outboxes/main", json={}, timeout=60
        ).raise_for_status()
        until(lambda: sorted(map(has_metrics, both)) == [False, True])
        other, coordinator = sorted(both, key=has_metrics)

        with logmq.Client(f"127.0.0.1:{other.port}", timeout=100) as mq:
            shop = new_shop(mq, engine, name="main")
            shop.order("x" * 2_000_000)
            with shop.outbox._relay(mq).running():
                (row,) = until(lambda: mq.list_outboxes()[0].refused_rows)
                assert (mq.cancel_refused(row.id), shop.row_count()) == (1, 0)

            coordinator.stop()
            until(lambda: has_metrics(other))
            assert [(outbox.name, outbox.backlog) for outbox in mq.list_outboxes()] == [("main", None)]
            mq.forget_outbox("main")
            assert (mq.list_outboxes(), has_metrics(other)) == ([], False)
