"""What release 0.12.0 stored: one message of `bob` from before two losses of data, and one from between them."""

import pytest
from tests.integration.archives import unpack
from tests.integration.broker import logmq as command

import logmq


@pytest.mark.slow
@pytest.mark.parametrize("source", ["data", "restored"])
def test_the_first_loss_is_remembered(source, tmp_path):
    unpack("losses-killed.tar.xz", tmp_path)
    if source == "restored":
        assert command("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / source}")[0] == 0

    with logmq.Broker(tmp_path / source) as broker:
        accounts = broker.topic("accounts", int)
        assert [one.value for one in accounts.read(key="alice", after=logmq.Receipt(0, 0))] == [3]
        with pytest.raises(logmq.Conflict, match="is gone"):
            list(accounts.read(key="alice", after=logmq.Receipt(0, 1)))
