"""`GET /cluster`: of a broker on local files, and of one in a cluster whose services are in memory."""

from contextlib import asynccontextmanager
from random import Random
from typing import Any, cast

import httpx2
import pytest
from tests.contract.stores import Bench, append
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.support.brokers import core_on
from tests.support.exposition import Exposition
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.storage.cluster.brokers import opened

from logmq.config import Config
from logmq.protocols.http.app import make_app
from logmq.protocols.http.context import HttpContext
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.cluster.formats import COUNTERS
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Node


async def test_a_broker_on_local_files_is_in_no_cluster(http: HttpStage) -> None:
    """It says so, and /broker has null."""
    answer = await http.client.get("/cluster")
    assert (answer.status_code, answer.json()["code"]) == (404, "NOT_FOUND")
    assert "local files" in answer.json()["detail"]
    assert (await http.client.get("/broker")).json()["cluster"] is None


@asynccontextmanager
async def client_of(store: ClusterStore, leadership: Leadership):
    config = Config()
    meta = ClusterMeta(leadership.kv, leadership.incarnation, leadership.alive, config, SYSTEM_CLOCK)
    async with core_on(meta, store, config, SYSTEM_CLOCK) as core:
        app = cast(Any, make_app(HttpContext(core.broker, core.security, config, SYSTEM_CLOCK)))
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app=app), base_url="http://localhost") as client:
            yield client


async def test_cluster_member_describes_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Brokers and lanes come from etcd, the other fields from the member. Without etcd the status is 503."""
    world, bench = World(), Bench()
    bench.spec("the broker makes a topic of its own, which gets the first id")
    spec = bench.spec("t")
    link = Link(world, Random(1), Faults(delay_max_s=0))
    await link.commit({}, {COUNTERS: b'{"cluster_id": "c"}'})
    await claim(link, LinkObjects(link))
    store = await opened(world, bench, "a")
    await link.announce("brokers/b", announcement(Node(2, "h", 9001), "1"), 1e9)
    for _ in range(3):
        await store.append([append(spec.partition, b"x" * 96)])
    await store.maintenance.checkpoint()
    await store.append([append(spec.partition, b"x" * 96)])
    async with client_of(store, store.leadership) as client:
        found = (await client.get("/cluster")).json()
        assert [(one["incarnation"], one["lane_count"]) for one in found["brokers"]] == [("a", 64), ("b", 0)]
        assert [one["lane"] for one in found["lanes"]] == list(range(64))
        assert {one["leader"] for one in found["lanes"]} == {"a"}
        assert found["lanes"][2]["commits"] == 4
        assert found["lanes_led"] == 64
        assert found["put_seconds"]["count"] >= 5
        assert found["backlog"] == {"append_calls": 0, "bytes": 0, "objects": 0}
        assert found["objects"]["count"] == 2, "a checkpoint, and a pack"
        assert found["objects"]["collected"] == 3
        assert found["checkpoint"]["commits_since"] == 1
        assert found["checkpoint"]["size_bytes"] > 50
        assert (await client.get("/broker")).json()["cluster"] == {"lanes_led": 64}
        scraped = Exposition((await client.get("/metrics")).text)
        assert scraped.value("logmq_cluster_lanes_led") == 64
        assert scraped.value("logmq_cluster_lanes_begun_total") == 64
        assert scraped.value("logmq_cluster_objects") == 2
        assert scraped.value("logmq_cluster_objects_collected_total") == 3
        assert scraped.value("logmq_cluster_commits_since_checkpoint") == 1

        async def deaf(prefix: str) -> None:
            raise ServiceTimeout("no answer in time")

        monkeypatch.setattr(store.leadership.kv, "under", deaf)
        answer = await client.get("/cluster")
        assert answer.status_code == 503
        assert "no answer in time" in answer.json()["detail"]
    await store.close()
