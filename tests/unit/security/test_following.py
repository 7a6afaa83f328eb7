"""What other brokers of a cluster change in users and rules is taken over."""

import asyncio
from collections.abc import Callable
from typing import cast

from tests.support.moved_time import skip_time
from tests.support.security import EntriesInMemory
from tests.support.waiting import turns

from logmq.config import Config
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import Unavailable
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.security import security as module
from logmq.security.security import Security
from logmq.storage.engine import Meta
from logmq.wire.principals import Principal


class SharedEntries(EntriesInMemory):
    """Entries that say how often they were read, and may be away."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0
        self.away = False

    async def entries(self, kind: str) -> dict[str, str]:
        if self.away:
            raise Unavailable("the cluster's keys cannot be reached")
        self.reads += 1
        return await super().entries(kind)


async def pass_interval() -> None:
    await turns()
    skip_time(module.SECURITY_RELOAD_INTERVAL_S)
    await turns()


async def test_users_are_read_when_the_cluster_changes() -> None:
    """And only then; what could not be read is read later."""
    shared, callbacks = SharedEntries(), list[Callable[[], None]]()
    here, there = (Security(cast(Meta, shared), Config(), SYSTEM_CLOCK, bytes(32)) for _ in range(2))
    problems = Problems()
    following = asyncio.ensure_future(here.follow(callbacks.append, problems))
    await pass_interval()
    reads = shared.reads
    await there.users.add("alice", "a password of hers", superuser=True)
    await pass_interval()
    assert shared.reads == reads
    assert not here.is_superuser(Principal("alice"))
    shared.away = True
    callbacks[0]()
    await pass_interval()
    assert not here.is_superuser(Principal("alice"))
    assert problems.count(ProblemKind.ACCESS) == 1
    shared.away = False
    await pass_interval()
    assert problems.messages() == []
    assert here.is_superuser(Principal("alice"))
    following.cancel()
    here.close()
    there.close()
