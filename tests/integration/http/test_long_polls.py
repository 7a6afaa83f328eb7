"""Long polls for jobs over real sockets, where a client that has gone looks like one that has closed its side."""

import socket

import httpx2
from tests.integration.broker import BrokerProcess
from tests.support.waiting import until

QUEUE = "/groups/mailers/queues/emails"
TAKE = f"POST {QUEUE}/take?timeout_ms=60000 HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


def test_a_client_that_closes_its_side_gets_only_jobs_that_are_ready(broker: BrokerProcess) -> None:
    """Its wait ends at once, so a job that arrives later is not locked for a worker that may have gone."""
    with httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}", timeout=30) as client:
        client.post("/topics", json={"name": "emails"}).raise_for_status()
        client.put(QUEUE).raise_for_status()
        for expected in (b'{"jobs":[]}', b'"attempt":1,'):
            with socket.create_connection(("127.0.0.1", broker.port), 30) as worker, worker.makefile("rb") as answer:
                worker.sendall(TAKE)
                until(lambda: client.get(QUEUE).json()["worker_count"])
                worker.shutdown(socket.SHUT_WR)
                assert expected in answer.read()
            client.post("/topics/emails/records", json={"value": "a"}).raise_for_status()
