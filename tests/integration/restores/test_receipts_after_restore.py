"""A cached receipt of a blocking client, after a single broker has gone back to a copy of its directory."""

import pytest
from tests.integration.restored import restorable

import logmq


@pytest.mark.slow
def test_a_lost_receipt_conflicts_with_and_without_its_timestamp(tmp_path):
    with restorable(tmp_path) as broker, logmq.Client(broker.address) as mq:
        accounts = mq.topic("accounts", int)
        kept = [accounts.send(number, key="bob") for number in range(3)][-1]
        broker.save()
        lost = [accounts.send(number, key="alice") for number in range(2)]

        broker.restore()
        assert [accounts.send(7, key="bob"), accounts.send(8, key="alice")] == lost

        for _ in range(2):  # a second loss does not hide the first
            for receipt in (*lost, logmq.Receipt(*lost[0])):
                with pytest.raises(logmq.Conflict, match="is gone"):
                    list(accounts.read(key="alice", after=receipt))
            for receipt in (kept, logmq.Receipt(*kept)):
                assert [one.value for one in accounts.read(key="alice", after=receipt)] == [8]
            broker.save()
            broker.restore()
