"""Schemas, schedules, priorities and a pause, as the first version that had them stored them, and a832b4db."""

import tarfile
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.integration.archives import ARCHIVES

import logmq.testing


@pytest.fixture(params=["schemas-killed", "epochs-killed"])
def stored(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(params=["all files", "only the logs"])
def log(tmp_path: Path, stored: str, request: pytest.FixtureRequest) -> Iterator[logmq.testing.Broker]:
    with tarfile.open(ARCHIVES / f"{stored}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    for file in (tmp_path / "data").iterdir():
        if request.param == "only the logs" and file.suffix != ".log":
            file.unlink()
    with logmq.testing.Broker(tmp_path / "data") as broker:
        yield broker


def test_the_stored_queue_keeps_its_pause_limit_and_priorities(log: logmq.testing.Broker) -> None:
    emails, queue = log.topic("emails", type=str), log.queue("mailers", "emails")
    assert (queue.info().paused, queue.settings().rate_limit) == (True, 2.5)
    queue.configure(rate_limit=None)
    queue.retry_all()
    queue.resume()
    assert [job.value for job in emails.jobs("mailers", timeout=0)] == ["dead", "high", "usual", "low"]


def test_the_stored_schedule_and_schemas_open_whole(log: logmq.testing.Broker) -> None:
    """The permanently deleted schema had the id 4, which is not given out again."""
    (schedule,) = log.topic("reports").schedules()
    assert (schedule.name, schedule.cron, schedule.timezone) == ("yearly", "0 3 1 1 *", "Europe/Berlin")
    with httpx2.Client(base_url=log.registry_url, trust_env=False) as registry:
        assert registry.get("/subjects").json() == ["orders-value"]
        assert registry.get("/config/orders-value").json()["compatibilityLevel"] == "FULL"
        texts = [registry.get(f"/schemas/ids/{id}").json().get("schema") for id in range(1, 5)]
        assert texts == ['"int"', '"long"', '{"type":"string"}', None]
        assert registry.post("/subjects/new/versions", json={"schema": '"bytes"'}).json()["id"] > 4


@pytest.mark.parametrize(("stored", "log"), [("epochs-killed", "all files")], indirect=True)
def test_the_stored_epochs_and_offsets_open_whole(log: logmq.testing.Broker) -> None:
    broker = log._thread().started.broker
    topic = broker.topics.get("runs")
    (ends,) = broker.led.epochs.ends[topic.id]
    assert ends == [(31139723, 1), (31139725, 2), (31139728, 3)]
    assert [one.offset for one in broker.groups.offsets_of("readers").values()] == [2]
