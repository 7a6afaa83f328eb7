"""What release 0.15.0 (adc2bbe1) stored for the trees and limits of the application "shop".

Each root `crawl` has enqueued `visit` for the pages "a", "b" and "a" again, with the page as its dedup id.

- The tree "done" has ended. In "failed", the page "b" has failed, and so has a job after that tree.
- In "cancelled", "open" and "second", the page "b" is in the queue "later", without a worker. A job waits for "open".
- The root "waiting" has not started, since that broker's limit on open trees had been lowered to two.
- `export` has two places for each tenant. "large" has the jobs 0 to 3, and then "small" has the job 0.
- `sync` has one place, which an override has raised to three. "acme" has the jobs 0 to 3.
- `push` has a rate of 0.001 a second. "acme" has the jobs 0 to 2.
- `price` has returned a `Decimal` without an annotation, which JSON has changed.
"""

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import httpx2
import pytest
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq
from logmq.wire.changed_results import stored_result

SOON_AFTERWARDS = datetime(2027, 1, 8, 18, 40, tzinfo=UTC)
WAIT_S = 60

pytestmark = [pytest.mark.slow, pytest.mark.needs("faketime")]


@pytest.fixture(params=["data", "backup"])
def shop(request, tmp_path):
    with client_of("trees-killed.tar.xz", request.param, SOON_AFTERWARDS, tmp_path, application="shop") as mq:
        yield SimpleNamespace(mq=mq, uuids=json.loads((tmp_path / "uuids.json").read_text()))


def recording_task(mq, name, queue, ran):
    @mq.task(name=name, queue=queue)
    def task(tenant: str, number: int) -> None:
        ran.append(f"{tenant} {number}")

    return task


def test_stored_trees_keep_their_states_their_dedup_ids_and_the_jobs_after_them(shop):
    mq = shop.mq
    ran = []

    @mq.task(name="crawl", other_queues=["later"])
    def crawl(site: str, queue: str) -> None:
        ran.append(f"crawl {site}")

    @mq.task(name="visit", other_queues=["later"])
    def visit(site: str, page: str) -> None:
        ran.append(f"visit {site} {page}")
        visit.using(dedup_id="a").enqueue(site, "a")  # each tree has had this page

    @mq.task(name="summarize")
    def summarize(site: str) -> None:
        ran.append(f"summarize {site}")

    def counts(site):
        status = mq.tree(shop.uuids[site]).status()
        return status.state, status.total, status.done, status.pending

    assert {site: counts(site) for site in ("done", "failed", "cancelled", "open", "waiting")} == {
        "done": ("done", 3, 3, 0),
        "failed": ("failed", 3, 2, 0),
        "cancelled": ("cancelled", 3, 2, 0),
        "open": ("running", 3, 2, 1),
        "waiting": ("running", 1, 0, 1),
    }
    assert summarize.job(shop.uuids["after failed"]).status().state == "failed"
    assert summarize.job(shop.uuids["after open"]).status().state == "waiting"

    assert mq.tree(shop.uuids["failed"]).retry() == 2
    with pytest.raises(logmq.ServerError, match="cancelled"):
        mq.tree(shop.uuids["cancelled"]).retry()

    def have_summaries_run():
        mq.work(queues=["default", "later"], timeout=0, raise_errors=True)
        return {"summarize failed", "summarize open"} <= set(ran)

    until(have_summaries_run, WAIT_S)
    assert sorted(ran) == [
        "crawl waiting", "summarize failed", "summarize open", "visit failed b", "visit open b", "visit second b",
    ]  # fmt: skip
    assert {counts(site) for site in ("failed", "open", "second")} == {("done", 3, 3, 0)}


def test_stored_limits_keep_their_places_their_rate_and_their_override(shop):
    mq = shop.mq
    exports, pushes = [], []
    recording_task(mq, "export", "exports", exports)
    recording_task(mq, "push", "crm", pushes)
    sync = recording_task(mq, "sync", "syncs", [])

    states = [sync.job(shop.uuids[f"sync acme {number}"]).status().state for number in range(4)]
    assert states == ["ready", "ready", "ready", "waiting"]

    mq.work(queues=["exports", "crm"], timeout=0, concurrency=1, raise_errors=True)
    assert exports == ["large 0", "large 1", "small 0", "large 2", "large 3"]
    assert pushes == ["acme 0"]


def test_a_stored_result_keeps_the_mark_that_json_has_changed_it(shop):
    answer = httpx2.get(f"http://127.0.0.1:{shop.mq.port}/groups/shop/jobs/{shop.uuids['price']}", verify=False)
    assert answer.json()["result"] == "19.90"
    assert "changes from Decimal to str" in answer.json()["result_problem"]


def test_only_clients_of_protocol_4_get_the_mark_as_white_space(shop):
    url = f"http://127.0.0.1:{shop.mq.port}/groups/shop/jobs/{shop.uuids['price']}"
    old, new = [httpx2.get(url, params={"logmq_protocol": number}, verify=False) for number in (4, 5)]
    assert stored_result(b'"19.90"', new.json()["result_problem"]) in old.content
    assert b"\t" not in new.content
