"""The schema registry in a cluster: failovers, migrations, and brokers of an earlier version."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx2
import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.migrating import Place, place  # noqa: F401 - a fixture
from tests.integration.cluster.processes import Etcd
from tests.integration.registry_calls import ask, register, url_of
from tests.unit.protocols.http.registry.stage import holding, record

from logmq.model import SCHEMAS_TOPIC

pytestmark = pytest.mark.long


def test_every_broker_serves_the_registry_while_its_leaders_are_killed(etcd: Etcd, tmp_path: Path) -> None:
    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor(6) as pool:
        brokers.start_some(3)
        urls, ids = [f"http://127.0.0.1:{port}" for port in brokers.ports], {}
        assert [ask(url, "GET /subjects") for url in urls] == [[]] * 3
        ids.update(zip("ABC", pool.map(register, urls, "ABC"), strict=True))
        assert sorted(ids.values()) == [1, 2, 3]
        for round_name in "XY":
            leader = brokers.running[brokers.leaders(SCHEMAS_TOPIC)[0]]
            others = [url for url in urls if url != f"http://127.0.0.1:{leader.port}"]
            names = [f"{round_name}{number}" for number in range(40)]
            results = pool.map(register, others * 20, names)
            ids[names[0]] = next(results)
            leader.kill()
            ids.update(zip(names[1:], results, strict=True))
            brokers.revive()
            brokers.await_share(*brokers.running.values())
        for url in urls:
            assert {one["subject"]: one["id"] for one in ask(url, "GET /schemas")} == ids
            assert [ask(url, f"GET /schemas/ids/{one}")["schema"] for one in ids.values()] == list(map(record, ids))
        for number, url in enumerate(urls):
            ask(url, f"PUT /config/R{number}", {"compatibility": "FULL"})
            added = ask(url, f"POST /subjects/R{number}/versions", holding(f"R{number}", "A"))
            assert ask(url, f"POST /subjects/R{number}", holding(f"R{number}", "A")) == added
            assert added["id"] in ask(url, "GET /subjects/A/versions/1/referencedby")
            ask(url, f"PUT /config/alias{number}", {"alias": f"R{number}"})
            assert record("A") in ask(url, f"GET /subjects/alias{number}/versions/1?format=resolved")["schema"]
            assert len(ask(url, f"GET /schemas?aliases=true&subjectPrefix=alias{number}")) == 1
            ask(url, "DELETE /mode?recursive=true")
            refused = httpx2.delete(f"{url}/subjects/A", trust_env=False)
            assert (refused.status_code, refused.json()["error_code"]) == (422, 42206)
            assert ask(url, f"DELETE /subjects/R{number}") == [1]


def test_the_registry_is_migrated_in_both_directions(place: Place) -> None:  # noqa: F811
    with place.local() as broker:
        assert register(url_of(broker), "A") == 1
    assert place.migrate("to-cluster")[0] == 0
    with place.clustered() as broker:
        assert register(url_of(broker), "B") == 2
    assert place.migrate("to-local", name="back")[0] == 0
    with place.local("back") as broker:
        assert [register(url_of(broker), name) for name in "ABC"] == [1, 2, 3]
