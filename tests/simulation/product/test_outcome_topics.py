"""Which topics may use the reserve of a full disk."""

from tests.simulation.product.simulation import on_both_engines, on_one_broker

from logmq.limits import MIB
from logmq.model import KeyLayout
from logmq.storage.key_facts import key_facts, other_overrides

AS_A_WORKER_DOES = {"cleanup.policy": "compact,delete", "retention.ms": "1d"}
CASES = {
    "events": ({"retention.ms": "1d"}, False),
    "table": ({"cleanup.policy": "compact"}, False),
    "lookalike": (AS_A_WORKER_DOES | {"purpose": "messages"}, False),
    "declared": ({"purpose": "outcomes"}, True),
    "undeclared": (AS_A_WORKER_DOES, True),
    "celery": ({"cleanup.policy": "compact"}, True),
}
"""By namespace, the settings of its topic `results`, and whether that gets the reserve."""


async def is_stored(simulation, topic):
    response = await simulation.http("POST", f"/topics/{topic}/records", {"key": "k", "value": "x" * 30_000})
    assert response.status == 200 or response.json["code"] == "DISK_FULL"
    return response.status == 200


@on_one_broker
async def test_the_name_of_a_topic_does_not_give_it_the_reserve(simulation):
    """Each is created on the full disk and used at once, as by the first worker that comes to a backlog."""
    (host,) = simulation.hosts
    host.disk.capacity = sum(host.disk.sizes().values()) + 4 * MIB
    await host.restart()
    mq = simulation.client()
    await mq.create_topic("celery.bindings", settings={"cleanup.policy": "compact", "segment.bytes": "1MiB"})
    for namespace in CASES:
        await mq.create_topic(f"{namespace}.queue.default")
        await mq.queue(namespace, f"{namespace}.queue.default").create()
    while await is_stored(simulation, "filler"):
        pass

    for namespace, (settings, gets_reserve) in CASES.items():
        await mq.create_topic(f"{namespace}.results", settings=settings)
        assert await is_stored(simulation, f"{namespace}.results") == gets_reserve, namespace


@on_both_engines
async def test_the_purpose_of_a_topic_is_stored(simulation):
    mq = simulation.client()
    await mq.create_topic("t", settings={"purpose": "outcomes"})
    await mq.alter_topic("t", settings={"key.hash": "crc32"})
    await simulation.hosts[0].restart()
    assert simulation.hosts[0].broker.topics.get("t").overrides == {"purpose": "outcomes", "key.hash": "crc32"}


def test_it_is_stored_where_older_brokers_do_not_look():
    """With a setting that they do not know, they would close the connection of a Kafka client that describes it."""
    own = {"purpose": "outcomes"}
    assert other_overrides(own) == {}
    assert "overrides" not in key_facts(KeyLayout(), own)
