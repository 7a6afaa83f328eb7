"""Workers of the text protocol and HTTP share a queue through every broker of a cluster, whichever coordinates it."""

from pathlib import Path

import httpx2
import pytest
from tests.integration.cluster.asking import http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.line_client import LineClient
from tests.support.exposition import Exposition
from tests.support.waiting import until

QUEUE = "/groups/g/queues/t"


@pytest.mark.long
def test_every_broker_serves_the_queue(etcd: Etcd, tmp_path: Path) -> None:
    """A receipt works at the other broker, a long poll ends with its client, and one broker has the metrics."""
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        http(brokers.ports[0], "POST", "/topics", {"name": "t", "partitions": 8})
        http(brokers.ports[0], "PATCH", "/groups/g/settings", {"settings": {"share.record.lock.duration.ms": "1h"}})
        for here, there in (brokers.ports, brokers.ports[::-1]):

            def worker_count(port: int = there) -> int:
                return http(port, "GET", QUEUE)["worker_count"]

            http(there, "PUT", QUEUE)
            with LineClient(here) as gone:
                gone.send(b"TAKE g t wait=10m\n")
                until(lambda: worker_count() == 1)
            until(lambda: worker_count() == 0)
            with LineClient(here) as worker, LineClient(there) as sender:
                worker.send(b"TAKE g t wait=1m\n")
                assert sender.ask(b"SEND t -- a").startswith(b"OK ")
                _, receipt, attempt, _, payload = worker.lines(1)[0].split()
                assert (attempt, payload) == (b"1", b"a")
                http(there, "POST", f"{QUEUE}/reject", {"receipt": receipt.decode(), "reason": "no"})
                (dead,) = http(here, "GET", f"{QUEUE}/jobs?state=failed")["jobs"]
                assert http(there, "POST", f"{QUEUE}/jobs/retry", {"ids": [dead["id"]]}) == {"count": 1}
                (job,) = http(there, "POST", f"{QUEUE}/take?timeout_ms=60000")["jobs"]
                assert (dead["error"], job["id"], job["lock_ms"]) == ("no", dead["id"], 3_600_000)
                sender.ask(b"SEND t -- b")
                worker.send(b"DONE g t %b\nTAKE g t wait=1m\n" % job["receipt"].encode())
                done, line = worker.lines(2)
                assert (done, line[-6:], sender.ask(b"DONE g t %b" % line.split()[1])) == (b"OK", b" 1 1 b", b"OK")
            assert [one["jobs"]["running"] for one in http(here, "GET", "/groups")["groups"]] == [0]
        metrics = [
            Exposition(httpx2.get(f"http://127.0.0.1:{port}/metrics", timeout=40).text) for port in brokers.ports
        ]
        assert sorted(one.total("logmq_queue_jobs_done_total") for one in metrics) == [0, 4]
        http(brokers.ports[1], "DELETE", "/groups/g")
        until(lambda: http(brokers.ports[0], "GET", "/queues")["queues"] == [])
