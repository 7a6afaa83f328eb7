"""A broker that was killed and is started again, as by a supervisor."""

import time
from pathlib import Path

from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

LEASE_S = 300


def test_it_does_not_wait_for_its_own_lease(etcd: Etcd, tmp_path: Path) -> None:
    """When it is ready it leads everything again, however long the lease of the killed process still lasts."""
    with Brokers(tmp_path, etcd.address, flags=[f"--cluster-lease-ms={LEASE_S}s"]) as brokers:
        first = brokers.start()
        first.await_ready()
        port, known_as = first.port, first.output.wait_for(r"broker +(\d+), which leads")[1]
        assert first.ask(b"PRODUCE t one") == [b"OK 0"]
        first.kill()
        began = time.monotonic()
        brokers.revive()
        second = brokers.running[port]
        second.await_ready()
        assert f"{known_as}, which leads 64 of 64 lanes" in second.output.text, "Kafka clients know it by its number"
        assert set(brokers.lanes().values()) == {port}
        assert second.ask(b"CONSUME t 0", b"PRODUCE t two") == [b"MESSAGE 0 3 one", b"OK 7"]
        assert time.monotonic() - began < LEASE_S / 2
        second.output.wait_for("the previous broker at this address did not shut down cleanly")
