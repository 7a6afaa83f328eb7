"""What happens on a hosting platform, one event at a time. test_platforms.py has them in one scenario."""

import json
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import httpx2
import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.on_postgresql import url_of
from tests.integration.http.test_tunnels import ask
from tests.integration.python.programs import program
from tests.needs import ROOT
from tests.support import postgresql_fixtures
from tests.support.connect_proxy import ConnectProxy
from tests.support.nginx import Nginx
from tests.support.ports import refusing_address
from tests.support.waiting import until
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

import logmq
import logmq.client
from logmq.api.worker.signals import Signals
from logmq.wire.acl import parse_rule

postgresql_directory = postgresql_fixtures.postgresql_directory

PASSWORD = "correct-horse"
LOGINS = ("--authentication=required", f"--initial-root-password={PASSWORD}")


@pytest.fixture
def broker():
    with logmq.Broker(websocket_tunnel=True, insecure=True) as broker:
        yield broker


# -- workers ---------------------------------------------------------------------------------------------------------


@pytest.mark.needs("nginx")
def test_a_worker_outlasts_a_wrong_certificate_and_host_name_but_a_new_client_does_not(broker, tmp_path, caplog):
    stop = threading.Event()
    with Nginx(tmp_path, [broker.address]) as router, logmq.Client(router.url) as mq, ThreadPoolExecutor() as pool:
        echo = mq.task(name="echo")(lambda text: text)
        working = pool.submit(mq.work, stop=stop)

        def check_outage(reason, refusal):
            until(lambda: working.done() or reason in caplog.text)
            with logmq.Client(router.url) as new, pytest.raises(refusal) as raised:
                new.topics()
            assert not isinstance(raised.value, logmq.TimedOut)
            assert not working.done()

        try:
            assert echo.enqueue("before").result(60) == "before"
            with router.showing_default_certificate([broker.address]):
                check_outage("certificate", logmq.CannotConnect)
                router.host = "mq.example.com"
            check_outage("http_allowed_hosts", logmq.ServerError)
            router.host = "localhost"
            router.switch([broker.address])
            assert echo.enqueue("after").result(60) == "after"
        finally:
            stop.set()


@pytest.mark.needs("nginx")
def test_a_worker_keeps_its_locks_while_only_its_open_connections_work(broker, tmp_path):
    with Nginx(tmp_path, [broker.address], drain_ms=600_000) as router:
        text = f"""
            import logmq, multiprocessing, time
            def sleep(job):
                time.sleep(600)
            logmq.Client("{router.url}").topic("t").work(sleep, "g", processes=1, lock_time=6)
        """
        broker.create_topic("t")
        queue = broker.queue("g", "t")
        queue.create()
        queue.configure(max_attempts=1)
        with subprocess.Popen(program(text)) as worker:
            try:
                until(lambda: queue.info().workers)
                router.switch([refusing_address()])
                broker.topic("t").send(b"")
                until(lambda: queue.info().running)
                time.sleep(9)
                assert queue.info().running == 1
            finally:
                worker.kill()


def test_a_repeated_sigterm_is_one_request_to_stop(monkeypatch):
    now_s = 0.0
    monkeypatch.setattr("logmq.api.worker.signals.monotonic", lambda: now_s)
    signals = Signals()
    assert signals.add(signal.SIGTERM)
    now_s = 0.05
    assert not signals.add(signal.SIGTERM)
    assert signals.add(signal.SIGINT)
    now_s = 0.5
    assert signals.add(signal.SIGTERM)


@pytest.mark.needs("nginx")
def test_only_the_option_makes_a_client_use_the_proxy(broker, tmp_path, monkeypatch):
    unreachable = refusing_address()
    with Nginx(tmp_path, [broker.address]) as router, ConnectProxy(router.port) as proxy:
        for name, value in proxy.variables.items():
            monkeypatch.setenv(name, value)
        url = f"wss://{unreachable}?ca={router.ca}"
        with logmq.Client(url, connect_timeout=0) as mq, pytest.raises(logmq.CannotConnect, match="proxy=env"):
            mq.topics()
        assert not proxy.targets

        with logmq.Client(f"{url}&proxy=env") as mq:
            assert [mq.topic("t").send(b"").offset for _ in range(20)] == list(range(20))
        assert proxy.targets == {unreachable}

        with logmq.Client(f"wss://{unreachable}?proxy=env") as mq, pytest.raises(logmq.CannotConnect, match="certif"):
            mq.topics()

        monkeypatch.setenv("https_proxy", proxy.variables["https_proxy"].replace("ada", "eve"))
        with logmq.Client(f"{url}&proxy=env", connect_timeout=0) as mq, pytest.raises(logmq.CannotConnect, match="407"):
            mq.topics()

        monkeypatch.setenv("no_proxy", "127.0.0.1")
        with logmq.Client(f"{router.url}&proxy=env") as mq:
            assert "t" in mq.topics()


# -- trusted proxies -------------------------------------------------------------------------------------------------


@contextmanager
def tunnel_for(broker, client):
    with (
        socket.create_connection(("127.0.0.1", broker.port)) as plain,
        connect("ws://localhost/tunnel", sock=plain, additional_headers={"X-Forwarded-For": client}) as tunnel,
    ):
        yield tunnel


@pytest.mark.slow
@pytest.mark.parametrize(("trusted", "logged"), [("none", "127.0.0.1"), ("127.0.0.0/8", "203.0.113.7")])
def test_the_audit_log_has_what_a_trusted_proxy_appends_and_rules_do_not(tmp_path, trusted, logged):
    forwarded = "198.51.100.1, 203.0.113.7"
    with BrokerProcess(tmp_path, *LOGINS, "--websocket-tunnel", f"--trusted-proxies={trusted}") as broker:
        with logmq.client.Client(f"logmq://root:{PASSWORD}@127.0.0.1:{broker.port}") as root:
            root.add_user("ada", PASSWORD)
            root.add_acl(parse_rule("allow User:ada all topic:* 127.0.0.1"))

        url = f"http://127.0.0.1:{broker.port}/topics"
        httpx2.post(url, json={"name": "by-http"}, auth=("ada", PASSWORD), headers={"X-Forwarded-For": forwarded})
        with tunnel_for(broker, forwarded) as tunnel:
            ask(tunnel, f"AUTH ada {PASSWORD}\n".encode())
            ask(tunnel, b"CREATE by-tunnel\n")
        with tunnel_for(broker, forwarded) as tunnel:  # no proxy sees the headers inside
            ask(tunnel, b"GET /topics HTTP/1.0\r\nAuthorization: Bearer x\r\nX-Forwarded-For: 198.51.100.1\r\n\r\n")

        for event in ("done.*by-http", "done.*by-tunnel", "login.*refused"):
            assert logged in broker.output.wait_for(f".*{event}.*\n")[0]


@pytest.mark.slow
def test_behind_a_trusted_proxy_each_client_has_its_own_limits(tmp_path):
    flags = [*LOGINS, "--websocket-tunnel", "--trusted-proxies=127.0.0.1", "--connections-per-address-max=2"]
    with BrokerProcess(tmp_path, *flags) as broker, ExitStack() as stack:
        for client in ("203.0.113.1", "203.0.113.1", "203.0.113.2"):
            stack.enter_context(tunnel_for(broker, client))
        with pytest.raises(InvalidStatus, match="503"):
            stack.enter_context(tunnel_for(broker, "203.0.113.1"))

        http = stack.enter_context(httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}", timeout=60))

        def guess(_):
            return http.get("/topics", headers={"X-Forwarded-For": "203.0.113.3", "Authorization": "Bearer x"})

        with ThreadPoolExecutor(30) as pool:
            assert 429 in {response.status_code for response in pool.map(guess, range(150))}
        assert http.get("/topics", auth=("root", PASSWORD), headers={"X-Forwarded-For": "203.0.113.4"}).is_success


# -- several instances -----------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def instances(tmp_path_factory, postgresql_directory):
    """The URLs of two brokers that start together, and of their database."""
    cluster = url_of(postgresql_directory)
    flags = [*LOGINS, f"--cluster={cluster}", "--topics=orders partitions=3; a; b; c"]
    with ExitStack() as stack:
        brokers = [BrokerProcess(tmp_path_factory.mktemp("unused"), *flags, await_ready=False) for _ in range(2)]
        for broker in list(map(stack.enter_context, brokers)):
            broker.await_ready()
        yield *[f"http://127.0.0.1:{broker.port}" for broker in brokers], cluster


@pytest.mark.needs("postgresql")
def test_brokers_that_start_together_have_the_declared_topics(instances):
    for url in instances[:2]:
        with logmq.Client(url, user="root", password=PASSWORD) as mq:
            assert sorted(mq.topics()) == ["a", "b", "c", "orders"]
            assert mq.topic("orders").send(b"", partition=2).partition == 2


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("end", ["logout", "rotation"])
def test_a_console_login_holds_and_ends_on_all_brokers(instances, end):
    first, second, _ = instances
    with httpx2.Client(timeout=60) as browser:
        browser.post(f"{first}/login", json={"user": "root", "password": PASSWORD}).raise_for_status()
        stolen = {"Cookie": "{}={}".format(*next(iter(browser.cookies.items())))}
        until(lambda: browser.get(f"{second}/topics").is_success)
        assert httpx2.get(f"{second}/topics", headers={"Cookie": stolen["Cookie"] + "x"}).status_code == 401

        with browser.stream("GET", f"{second}/topics/a/stream") as stream:
            assert stream.is_success
            if end == "logout":
                browser.post(f"{second}/logout").raise_for_status()
            else:
                with logmq.client.Client(second.replace("//", f"//root:{PASSWORD}@")) as root:
                    root.set_password("root", PASSWORD)
            assert browser.get(f"{second}/topics", headers=stolen).status_code == 401
            stream.read()
        until(lambda: browser.get(f"{first}/topics", headers=stolen).status_code == 401)


@pytest.mark.needs("postgresql")
def test_an_administrator_checks_the_cluster_through_a_broker(instances):
    def run(*arguments):
        variables = environment({"LOGMQ_SERVER": instances[0], "LOGMQ_USER": "root", "LOGMQ_PASSWORD": PASSWORD})
        command = [sys.executable, "-m", "logmq", "cluster", *arguments]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    remote = json.loads(run("status", "--format=json").stdout)
    direct = json.loads(run("status", "--format=json", f"--cluster={instances[2]}").stdout)
    assert remote.keys() == direct.keys()
    assert {f"http://{one['address']}" for one in remote["brokers"]} == set(instances[:2])
    assert run("confirm").stderr == "no recovery is waiting for confirmation\n"


_OWN_ADDRESS = """
import asyncio
from logmq.storage.cluster.services.own_address import own_address
for has_ipv6 in (False, True):
    print(asyncio.run(own_address("postgresql://app@[fd12::1]/app", has_ipv6=has_ipv6)))
"""


@pytest.mark.needs("namespaces")
def test_a_broker_advertises_an_address_that_it_listens_on():
    set_up = [
        "ip link set lo up",
        "ip address add fd12::1/128 dev lo nodad",
        "ip address add 10.1.2.3/32 dev lo",
        "ip route add default dev lo src 10.1.2.3",
    ]
    script = " && ".join(set_up) + ' || exit 77; exec "$@"'
    command = ["unshare", "--net", "sh", "-c", script, "sh", sys.executable, "-c", _OWN_ADDRESS]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode == 77:
        pytest.skip("this kernel has no IPv6")
    assert done.stdout.split() == ["10.1.2.3", "fd12::1"], done.stderr


def test_the_image_for_platforms_lacks_only_the_volume():
    def instructions(name):
        return [line for line in (ROOT / name).read_text().splitlines() if not line.startswith("#")]

    usual = instructions("Dockerfile")
    usual.remove("VOLUME /var/lib/logmq")
    assert instructions("deploy/Dockerfile.platform") == usual
