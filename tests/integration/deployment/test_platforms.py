"""The recipes of docs/running/platforms.md, with the variables, commands and queries that the page has."""

import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import httpx2
import pytest
import yaml
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.networks import CLIENTS, Networks
from tests.integration.cluster.placement import has_settled
from tests.integration.cluster.test_life import PORT, repeating, router, status_of
from tests.needs import ROOT
from tests.support.connect_proxy import ConnectProxy
from tests.support.nginx import Nginx
from tests.support.ports import free_ports, refusing_address
from tests.support.postgresql_fixtures import run_sql
from tests.support.standbys import postgresql_servers
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.needs("postgresql")

PASSWORD = "correct-horse"
PATH = {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}


def block(title: str) -> str:
    guide = (ROOT / "docs/running/platforms.md").read_text()
    return re.search(f'(?s)title="{title}"\n(.*?)```', guide)[1].replace("=...", f"={PASSWORD}")


def variables_in(title: str) -> dict[str, str]:
    return dict(line.split("=") for line in block(title).splitlines())


def start_broker(directory: Path, database_url: str, port: int, under=(), **more: str) -> BrokerProcess:
    """The shell ignores the usual command, which follows its own."""
    variables = variables_in("The broker's variables") | PATH | {"PORT": str(port), "DATABASE_URL": database_url}
    if not under:
        variables["LOGMQ_HOST"] = "127.0.0.1"
    command = [*under, *shlex.split(block("The start command"))]
    return BrokerProcess(directory, under=command, variables=variables | more, await_ready=False)


def add_login(url: str) -> None:
    script = block("Your terminal").replace("wss://mq.example.com", shlex.quote(url))
    variables = environment(PATH | {"LOGMQ_PASSWORD": PASSWORD})
    subprocess.run(["sh", "-ec", script], input=PASSWORD, text=True, env=variables, check=True)


class Shop:
    """Runs the commands of the Django project."""

    def __init__(self, directory: Path, database: str, url: str) -> None:
        self._directory = directory
        self._variables = variables_in("The application's variables") | {
            "LOGMQ_SERVER": url,
            "DATABASE_HOST": database,
            "DJANGO_SETTINGS_MODULE": "settings",
            "PYTHONPATH": str(Path(__file__).with_name("platform_project")),
        }
        self.run("migrate", "--run-syncdb", "--verbosity=0")

    @contextmanager
    def running(self, *arguments: str, **more: str):
        command = [sys.executable, "-m", "django", *arguments]
        with subprocess.Popen(command, cwd=self._directory, env=environment(self._variables | more)) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *arguments: str) -> None:
        with self.running(*arguments) as process:
            assert process.wait() == 0


class Platform:
    """Deploys a broker behind nginx, each time in a new network namespace."""

    def __init__(self, stack: ExitStack, directory: Path, database: str, *, has_private_network: bool) -> None:
        self.brokers: list[BrokerProcess] = []
        self.addresses: list[str] = []
        self.peaks_bytes: list[int] = []
        self._stack = stack
        self._directory = directory
        self._names = "abcdef"
        self._networks = stack.enter_context(Networks(self._names))
        if not has_private_network:
            for one, other in pairwise(self._names):
                self._networks.cut(one, other)

        address = stack.enter_context(router(self._networks.address(CLIENTS), [f"{database}/.s.PGSQL.5432"]))
        self._database_url = f"postgres://app:secret@{address}/app"
        self.router = stack.enter_context(Nginx(directory, [self.start()], drain_ms=600_000))

    def start(self, **variables: str) -> str:
        """Returns the new broker's address once it passes the health check."""
        name = self._names[len(self.brokers)]
        host = self._networks.address(name)
        broker = start_broker(self._directory, self._database_url, PORT, self._networks.under(name), **variables)
        self._stack.callback(broker.kill)
        self.brokers.append(broker)

        def is_healthy() -> bool:
            assert broker.is_running()
            try:
                return status_of("/healthz", PORT, host) == 200
            except ConnectionRefusedError:
                return False

        until(is_healthy, pause_s=0.2)
        self.addresses.append(f"{host}:{PORT}")
        return self.addresses[-1]

    def deploy(self, overlap_s: float, **variables: str) -> float:
        """Returns the time of the old broker's SIGTERM."""
        old = self.brokers[-1]
        self.router.switch([self.start(**variables)])
        time.sleep(overlap_s)
        self.peaks_bytes.append(old.memory_peak_bytes())
        stopped_s = time.monotonic()
        old.stop()
        return stopped_s


@pytest.fixture
def servers():
    with postgresql_servers() as servers:
        yield servers


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.needs("nginx", "namespaces")
@pytest.mark.parametrize("has_private_network", [False, True], ids=["isolated", "private"])
def test_a_shop_keeps_its_books_through_deployments_and_a_failover(servers, tmp_path, has_private_network):
    """No call raises, with the default timeouts. Prints the longest pause of sends after each SIGTERM."""
    standby = servers.synchronous_standby()
    sent_s = []

    def orders(condition: str) -> list[int]:
        return [row[0] for row in run_sql(servers.address, f"select id from shop_order where {condition} order by 1")]

    def send() -> None:
        mq.topic("shop.ticks", int).send(len(sent_s))
        sent_s.append(time.monotonic())

    def await_progress() -> None:
        is_new_and_done = f"id > {max(orders('true'), default=0) + 10} and bill_count > 0 and shipment_count > 0"
        until(lambda: customers.poll() is not None or orders(is_new_and_done), pause_s=0.5)
        assert customers.poll() is None

    def longest_pause_s(stopped_s: float) -> float:
        await_progress()
        times_s = [stopped_s, *(each for each in sent_s if each > stopped_s), time.monotonic()]
        return round(max(later - earlier for earlier, later in pairwise(times_s)), 2)

    with ExitStack() as stack:
        platform = Platform(stack, tmp_path, servers.address, has_private_network=has_private_network)
        add_login(platform.router.url)
        shop = Shop(tmp_path, servers.address, platform.router.url)
        stack.enter_context(shop.running(*block("The worker").split()[2:], "--log-level=warning"))
        customers = stack.enter_context(shop.running("shell", "-c", "import shop.customers"))
        mq = stack.enter_context(logmq.Client(platform.router.url, user="shop", password=PASSWORD))

        with repeating(send):
            await_progress()
            pauses_s = [longest_pause_s(platform.deploy(overlap_s)) for overlap_s in (0, 4, 1)]
            servers.fail_over(standby)
            print(f"the pause after the promotion: {longest_pause_s(time.monotonic())} s")
            pauses_s += [longest_pause_s(platform.deploy(overlap_s)) for overlap_s in (35, 0)]  # beyond the lock time
        (tmp_path / "closed").touch()
        assert customers.wait() == 0
        until(lambda: not orders("bill_count = 0 or shipment_count = 0"), pause_s=0.5)

        peaks_mb = [size // 10**6 for size in (*platform.peaks_bytes, platform.brokers[-1].memory_peak_bytes())]
        repeated = orders("bill_count > 1 or shipment_count > 1")
        print(f"{len(orders('true'))} orders, repeated: {repeated}; pauses: {pauses_s} s; peaks: {peaks_mb} MB")
        assert len(repeated) <= 1  # the database may crash between a job's commit and the answer
        assert (tmp_path / "stocktaking").read_text() == "started\n"
        assert sorted(message.value for message in mq.topic("shop.orders", int).read()) == orders("true")
        assert [message.value for message in mq.topic("shop.ticks", int).read()] == list(range(len(sent_s)))
        assert any("stands by" in broker.output.text for broker in platform.brokers) != has_private_network
        assert max(peaks_mb) < 256


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.needs("nginx", "namespaces")
@pytest.mark.parametrize("has_private_network", [False, True], ids=["isolated", "private"])
def test_a_job_runs_once_through_routine_changes(servers, tmp_path, has_private_network):
    """Its worker leaves its network through a proxy. The database on IPv6 is in test_platform_events.py."""
    starts = tmp_path / "stocktaking"
    command = [*block("The worker").split()[2:], "--log-level=warning"]

    def check_worker(worker: subprocess.Popen, **variables: str) -> None:
        with shop.running("shell", "-c", "from shop.tasks import *; place_order()", **variables) as customer:
            assert customer.wait() == 0
        unbilled = "select from shop_order where bill_count = 0"
        until(lambda: worker.poll() is not None or not run_sql(servers.address, unbilled), pause_s=0.5)
        assert (worker.poll(), starts.read_text()) == (None, "started\n")

    with ExitStack() as stack:
        platform = Platform(stack, tmp_path, servers.address, has_private_network=has_private_network)
        router = platform.router
        add_login(router.url)
        shop = Shop(tmp_path, servers.address, router.url)
        proxy = stack.enter_context(ConnectProxy(router.port))
        by_proxy = {"LOGMQ_SERVER": f"wss://{refusing_address()}?ca={router.ca}&proxy=env", **proxy.variables}
        worker = stack.enter_context(shop.running(*command, **by_proxy))

        # The router turns to the next broker before the job's first renewal.
        standby = platform.start()
        shop.run("shell", "-c", "from shop.tasks import *; take_stock.enqueue()")
        until(starts.exists)
        router.switch([standby])
        time.sleep(40)
        platform.brokers[0].stop()
        check_worker(worker)

        with router.showing_default_certificate(platform.addresses[-1:]):
            platform.deploy(0)
            time.sleep(5)
        router.switch(platform.addresses[-1:])
        check_worker(worker)

        router.host = "mq.example.com"
        platform.deploy(0, LOGMQ_HTTP_ALLOWED_HOSTS="mq.exampel.com")
        platform.deploy(0)
        check_worker(worker)

        trusted = ssl.create_default_context(cafile=router.ca)
        browser = stack.enter_context(httpx2.Client(base_url=f"https://127.0.0.1:{router.port}", verify=trusted))
        browser.post("/login", json={"user": "root", "password": PASSWORD}, timeout=60).raise_for_status()
        if has_private_network:
            platform.start()
            platform.brokers[-1].await_ready()
            router.switch(platform.addresses[-2:])
            time.sleep(1)
            # A worker has to reconnect when its lanes move, which it cannot do once its password has been changed.
            until(lambda: has_settled(browser.get("/cluster", timeout=60), 2), pause_s=0.5)
            check_worker(worker)
            # Only the worker's stream of jobs is known to have moved. Its connection for the long job follows once the
            # current poll for cancellations has ended, or once that poll is retried.
            time.sleep(8)
        assert {browser.get("/topics", timeout=60).status_code for _ in range(10)} == {200}

        root = environment(PATH | {"LOGMQ_SERVER": router.url, "LOGMQ_USER": "root", "LOGMQ_PASSWORD": PASSWORD})
        subprocess.run(["logmq", "user", "rotate", "shop"], input="another-horse", text=True, env=root, check=True)
        with ThreadPoolExecutor(20) as web:
            stale = web.map(lambda _: browser.get("/topics", auth=("shop", PASSWORD), timeout=60), range(300))
            assert {response.status_code for response in stale} - {200} == {401}
        successor = stack.enter_context(shop.running(*command, LOGMQ_PASSWORD="another-horse"))

        worker.terminate()
        time.sleep(0.05)
        worker.terminate()
        check_worker(successor, LOGMQ_PASSWORD="another-horse")
        (tmp_path / "closed").touch()
        assert worker.wait() == 0
        with logmq.Client(router.url, user="root", password=PASSWORD, application="shop") as mq:
            until(lambda: not mq.queue("shop", "shop.queue.default").info().running, pause_s=0.5)
        check_worker(successor, LOGMQ_PASSWORD="another-horse")


def check_query(directory: Path, metrics: str, query: str, expected: int) -> None:
    samples = re.findall(r"(?m)^(logmq_queue_\S+) (\d+)$", metrics)
    case = {
        "interval": "1m",
        "input_series": [{"series": series, "values": value} for series, value in samples],
        "promql_expr_test": [{"expr": query, "exp_samples": [{"labels": "{}", "value": expected}]}],
    }
    (directory / "query.yml").write_text(yaml.safe_dump({"tests": [case]}))
    subprocess.run(["promtool", "test", "rules", directory / "query.yml"], check=True)


@pytest.mark.needs("promtool")
def test_the_scalers_queries_and_the_probe(servers, tmp_path):
    backlog, outbox = [one["metadata"]["query"] for one in yaml.safe_load(block("The scaler"))["spec"]["triggers"]]
    container = yaml.safe_load(block("The container").replace("/tmp/", f"{tmp_path}/"))
    (port,) = free_ports(1)
    url = f"ws://127.0.0.1:{port}"
    database_url = f"postgres://app@/app?host={servers.address}"

    def metrics() -> str:
        return httpx2.get(f"http://127.0.0.1:{port}/metrics", auth=("root", PASSWORD), timeout=60).text

    def passes_probe() -> bool:
        return subprocess.call(container["livenessProbe"]["exec"]["command"], stderr=subprocess.DEVNULL) == 0

    with start_broker(tmp_path, database_url, port) as broker:
        broker.await_ready()
        add_login(url)
        shop = Shop(tmp_path, servers.address, url)
        shop.run("logmq_worker", "--timeout=0")
        check_query(tmp_path, metrics(), backlog, 0)
        assert run_sql(servers.address, outbox) == [(0,)]

    with start_broker(tmp_path, database_url, port) as broker:  # it has never seen a worker
        broker.await_ready()
        shop.run("shell", "-c", "from shop.tasks import *; take_stock.enqueue(); orders.send(1); orders.send(2)")
        until(lambda: 'state="ready"} 2' in metrics(), pause_s=0.5)
        check_query(tmp_path, metrics(), backlog, 2)
        assert run_sql(servers.address, outbox) == [(1,)]

        with shop.running(*container["command"][2:]) as worker:
            until((tmp_path / "stocktaking").exists)
            until(lambda: run_sql(servers.address, outbox) == [(0,)])
            broker.stop()
            assert passes_probe()
            until(passes_probe, pause_s=0.5)

            worker.send_signal(signal.SIGSTOP)
            until(lambda: not passes_probe())
            time.sleep(6)  # longer than from one heartbeat to the next
            assert not passes_probe()
