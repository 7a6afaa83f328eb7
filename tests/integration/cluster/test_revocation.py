"""A broker that is cut off from etcd does not serve users whom the others may have deleted."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import Producer
from tests.integration.broker import environment
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.tcp_proxy import TcpProxy

from logmq.limits import SECURITY_AGE_MAX_S

PASSWORD = "correct-horse"


def user(brokers: Brokers, *arguments: str) -> None:
    command = [sys.executable, "-m", "logmq", "user", *arguments, "--cluster", brokers.cluster]
    subprocess.run(command, input=PASSWORD, text=True, env=environment(None), check=True)


@pytest.mark.long
def test_requests_wait_for_etcd_and_are_then_judged_by_the_new_rules(etcd: Etcd, tmp_path: Path) -> None:
    flags = ("--authentication=required", "--cluster-lease-ms=60000")
    with Brokers(tmp_path, etcd.address, flags=flags) as brokers, TcpProxy(etcd.address) as proxy:
        for name in ("root", "bob"):
            user(brokers, "add", name, "--superuser")
        broker = brokers.start(etcd=proxy.address)
        broker.await_ready()
        url = f"http://127.0.0.1:{broker.port}/topics/t/records"
        login = {"sasl.mechanism": "PLAIN", "sasl.username": "bob", "sasl.password": PASSWORD}
        kafka = Producer({"bootstrap.servers": brokers.servers, "security.protocol": "SASL_PLAINTEXT", **login})

        def post(value: str) -> int:
            body = {"records": [{"value": value}]}
            return httpx2.post(url, json=body, auth=("bob", PASSWORD), timeout=30).status_code

        with broker.client(timeout_s=30) as bob, broker.client(timeout_s=30) as root, ThreadPoolExecutor() as pool:
            assert bob.ask(f"AUTH bob {PASSWORD}".encode()) == root.ask(f"AUTH root {PASSWORD}".encode()) == b"OK"
            post("before")
            bob.ask(b"PRODUCE t before")
            kafka.produce("t", b"before")
            assert kafka.flush(30) == 0

            proxy.freeze()
            user(brokers, "delete", "bob", "--yes")
            time.sleep(SECURITY_AGE_MAX_S)
            bob.send(b"PRODUCE t text\n")
            root.send(b"PRODUCE t allowed\n")
            posting = pool.submit(post, "http")
            kafka.produce("t", b"kafka")
            kafka.flush(1)
            proxy.mend()

            assert root.line().startswith(b"OK")
            kafka.flush(1)
            records = httpx2.get(url, auth=("root", PASSWORD)).json()["records"]
            assert [record["value"] for record in records] == ["before"] * 3 + ["allowed"]
            assert bob.line().startswith(b"ERR NOT_AUTHENTICATED")
            assert posting.result() == 401


@pytest.mark.long
def test_waiting_requests_end_with_the_lease_and_the_broker_rejoins(etcd: Etcd, tmp_path: Path) -> None:
    with (
        Brokers(tmp_path, etcd.address, flags=["--authentication=required"]) as brokers,
        TcpProxy(etcd.address) as proxy,
    ):
        user(brokers, "add", "root", "--superuser")
        broker = brokers.start(etcd=proxy.address)
        broker.await_ready()
        url = f"http://127.0.0.1:{broker.port}/topics"
        with broker.client(timeout_s=30) as root:
            assert root.ask(f"AUTH root {PASSWORD}".encode()) == b"OK"
            proxy.freeze()
            time.sleep(SECURITY_AGE_MAX_S)
            root.send(b"PRODUCE t held\n")
            assert httpx2.get(url, auth=("root", PASSWORD), timeout=30).status_code == 503
            time.sleep(2)  # the lease was renewed at another moment than the rules were confirmed
        proxy.mend()
        await_rejoin(broker)
        assert httpx2.get(f"{url}/t", auth=("root", PASSWORD), timeout=30).status_code == 404
        assert "Traceback" not in broker.output.text
