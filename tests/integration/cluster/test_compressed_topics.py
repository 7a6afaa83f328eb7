"""`compression.type` in a cluster."""

from tests.integration.cluster.brokers import Brokers
from tests.integration.python.sending_and_reading.test_compression import ZSTD, check_compressed, send_by_every_protocol

import logmq


def test_messages_are_compressed_whichever_broker_receives_them(etcd, tmp_path):
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        addresses = [f"127.0.0.1:{port}" for port in brokers.ports]
        with logmq.Client(addresses) as log:
            log.create_topic("t", settings=ZSTD)
            brokers.leaders("t")
            for address in addresses:
                send_by_every_protocol(address, "t")
            check_compressed(log, "t", 18)
