"""With default options and an outbox, total outages fire the shipped alerts in a running Prometheus."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import httpx2
import pytest
import sqlalchemy as sa
import yaml
from tests.integration.outbox.shop import new_shop
from tests.needs import ROOT
from tests.support.ports import free_ports
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.needs("promtool")  # which comes with Prometheus

SHIPPED = ROOT / "deploy" / "prometheus"


@contextmanager
def prometheus(directory, target: str, *, is_hurried: bool):
    """Yields a function that returns the firing alerts of applications. If `is_hurried`, none has to last a while."""
    config = yaml.safe_load((SHIPPED / "prometheus.yml").read_text())
    rules = yaml.safe_load((SHIPPED / "alerts.yml").read_text())
    config["scrape_configs"][0]["static_configs"] = [{"targets": [target]}]
    if is_hurried:
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        for rule in rules["groups"][0]["rules"]:
            if rule.get("for", "").endswith("s"):
                del rule["for"]
    (directory / "prometheus.yml").write_text(yaml.safe_dump(config))
    (directory / "alerts.yml").write_text(yaml.safe_dump(rules))
    address = f"127.0.0.1:{free_ports(1)[0]}"

    def firing() -> set[tuple[str, str]]:
        alerts = []
        with suppress(httpx2.HTTPError):  # it is still starting
            response = httpx2.get(f"http://{address}/api/v1/alerts", verify=False)
            alerts = response.raise_for_status().json()["data"]["alerts"]
        labels = [alert["labels"] for alert in alerts if alert["state"] == "firing"]
        return {(one["consumergroup"], one["alertname"]) for one in labels if "consumergroup" in one}

    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={address}"]
    with subprocess.Popen(["prometheus", *flags], cwd=directory) as process:
        try:
            yield firing
        finally:
            process.kill()


@pytest.mark.parametrize("is_hurried", [True, pytest.param(False, marks=pytest.mark.long)])
def test_no_worker_and_a_release_that_always_fails(logmq_own_broker, tmp_path, is_hurried):
    def application(name: str):
        mq = stack.enter_context(logmq.Client(logmq_own_broker.address, application=name))
        return new_shop(mq, sa.create_engine(f"sqlite:///{tmp_path}/{name}.db", poolclass=sa.NullPool))

    with ExitStack() as stack:
        firing = stack.enter_context(prometheus(tmp_path, logmq_own_broker.address, is_hurried=is_hurried))
        stopped = application("stopped")
        stopped.work()
        stopped.order(*range(200))
        application("direct").ship.enqueue(1)
        if is_hurried:
            logmq_own_broker.move_time(31)

        broken = application("broken")
        divide = broken.log.task(name="divide")(lambda number: number / 0)
        with broken.engine.begin() as connection:
            broken.outbox.enqueue_many(connection, map(divide.bind, range(20)))
        stop = threading.Event()
        stack.enter_context(ThreadPoolExecutor()).submit(broken.log.work, stop=stop)
        stack.callback(stop.set)

        expected = {
            ("stopped", "LogMQOutboxWithoutRelay"),
            ("direct", "LogMQNoWorker"),
            ("broken", "LogMQTaskMostlyFails"),
        }
        until(lambda: firing() == expected, 180, pause_s=0.25)
