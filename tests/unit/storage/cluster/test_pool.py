"""How statements share the connections to PostgreSQL. Time is virtual."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run

from logmq.storage.cluster.services.postgresql.pool import Pool, Purpose
from logmq.storage.cluster.services.services import ServiceTimeout

OTHERS = [Purpose.CHECK, Purpose.READ, Purpose.COMMIT, Purpose.OBJECTS]


class Connection:
    is_closed = False


class Server:
    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.attempt_count = 0
        self.pool = Pool(self._connect)

    async def _connect(self):
        self.attempt_count += 1
        await asyncio.sleep(0.01)
        if self.attempt_count > self.limit:
            raise ServiceTimeout("too many connections")
        return Connection()

    def ask(self, purpose: Purpose, seconds: float) -> asyncio.Future:
        return self.pool.run(purpose, lambda _: asyncio.create_task(asyncio.sleep(seconds)))


@pytest.mark.parametrize(("limit", "wait_max_s"), [(1, 1), (2, 0.005), (100, 0.005)])
def test_the_lease_waits_only_for_a_sole_connection(limit: int, wait_max_s: float) -> None:
    """No statement fails at the limit, and the server is asked for more about once a second."""

    async def live() -> None:
        server = Server(limit)
        await server.ask(Purpose.LEASE, 0)
        others = asyncio.gather(*[server.ask(purpose, 1) for purpose in OTHERS * 3])
        await asyncio.sleep(0.5)
        await asyncio.wait_for(server.ask(Purpose.LEASE, 0), wait_max_s)
        await others
        assert server.attempt_count <= (6 if limit > 6 else 15)

    run(live())


def test_quick_statements_share_three_connections() -> None:
    async def live() -> None:
        server = Server(100)
        for _ in range(100):
            await asyncio.gather(*[server.ask(purpose, 0.005) for purpose in Purpose])
        assert server.attempt_count == 3

    run(live())


def test_statements_fail_without_any_connection() -> None:
    async def live() -> None:
        with pytest.raises(ServiceTimeout, match="too many"):
            await Server(0).ask(Purpose.READ, 0)

    run(live())
