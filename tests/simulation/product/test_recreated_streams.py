"""A stream of Server-Sent Events notices that its topic was deleted and created again while its client was away."""

import asyncio
import json
from contextlib import suppress

from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_both_engines


async def follow(simulation: Simulation, last_id: str | None = None) -> tuple[list[str], str]:
    """The values and the codes of the problems that a stream sends at once, and the id with which it would go on."""
    reader, writer = await asyncio.open_connection(simulation.random.choice(simulation.hosts).name, PORT)
    query = "offset=earliest" if last_id is None else f"after={last_id}"
    writer.write(f"GET /topics/t/stream?{query} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
    events, ids = [], []
    with suppress(TimeoutError):
        while line := await asyncio.wait_for(reader.readline(), 2):
            name, _, text = line.decode().strip().partition(": ")
            if name == "data":
                events.append(json.loads(text).get("value") or json.loads(text)["code"])
            elif name == "id":
                ids.append(text)
    writer.close()
    return events, ids[-1]


@on_both_engines
async def test_a_stream_begins_anew_in_a_topic_that_has_grown_past_its_position(simulation: Simulation) -> None:
    mq = simulation.client()
    await mq.create_topic("t")
    await mq.topic("t", str).send("old")
    _, old_id = await follow(simulation)
    await mq.delete_topic("t")
    await mq.create_topic("t")
    await mq.topic("t", str).send_many(["a", "b"])
    await asyncio.sleep(2)

    events, new_id = await follow(simulation, old_id)
    assert events == ["TOPIC_MADE_ANEW", "a", "b"]

    await mq.topic("t", str).send("c")
    without_topic, _ = new_id.split("-")
    bare_offset, _ = new_id.split("@")
    for id in (new_id, without_topic, bare_offset):
        assert (await follow(simulation, id))[0] == ["c"]
