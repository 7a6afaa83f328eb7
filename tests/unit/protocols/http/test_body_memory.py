"""Large request bodies wait for memory, which small bodies do not use."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, HttpStage, http_stage, running

from logmq.limits import HTTP_BODY_TIME_MAX_S, MIB, TRANSIT_SMALL_SIZE
from logmq.protocols.http.app import make_app
from logmq.runtime.transit import Transit

HEADERS = {"host": "localhost", "content-type": "application/json"}


async def test_half_received_bodies_do_not_fill_the_memory(http: HttpStage) -> None:
    """Beyond the budget, a large body waits and a small body is stored. A disconnect frees its share."""
    transit = http.broker.broker.transit = Transit(8 * MIB, 8 * MIB, asyncio.get_running_loop())
    app = make_app(http.context)
    *_, last = clients = [Client("POST", "/topics/t/records", headers=HEADERS) for _ in range(3)]
    async with AsyncExitStack() as stack:
        for client in clients:
            task = await stack.enter_async_context(running(client, app))
            client.send(b" " * (4 * MIB))
            await eventually(lambda client=client: client.taken)
        last.send(b'{"value": 2}', more=False)

        small = Client("POST", "/topics/t/records", headers=HEADERS)
        small.send(b'{"value": 1}', more=False)
        await small.run(app)
        assert (small.status, task.done(), len(transit.uploads.paused)) == (200, False, 1)

        for client in clients[:2]:
            client.go()
        await task
        assert last.status == 200
    await eventually(lambda: transit.size == 0)


async def test_slow_body_is_refused(tmp_path: Path) -> None:
    """This happens even if pieces of it keep arriving."""
    async with http_stage(tmp_path / "data") as http:
        client = Client("POST", "/topics/t/records", headers=HEADERS)
        async with running(client, make_app(http.context)) as task:
            client.send(b" " * (2 * TRANSIT_SMALL_SIZE))
            await eventually(lambda: client.taken)
            http.clock.seconds += HTTP_BODY_TIME_MAX_S + 1
            client.send(b" ")
            await task
        assert (client.status, b"BODY_TOO_SLOW" in client.body) == (408, True)
