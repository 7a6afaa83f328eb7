"""A broker joins only once every member has reached it; until then it stands by (decision 21).

    1. the applicant writes its address under a random name (metadata/applicants.py has the keys)
    2. each member asks the process at that address for its name, and writes its verdict; after a failure it tries again
    3. when no verdict is missing or bad, the applicant takes the turn, announces itself, and withdraws its application

The turn admits one applicant at a time, so of two that find no member, the second has to be reached by the first.
Only availability depends on all this: commits are fenced as ever.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Protocol

from logmq.diagnostics.log_relay import logger
from logmq.runtime.pacing import Backoff
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.membership.eviction import challenge
from logmq.storage.cluster.metadata.applicants import (
    APPLICANTS,
    JOINING,
    TURN,
    Obstacle,
    read_applicants,
    read_brokers,
    verdict_key,
)
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.view import Announcement
from logmq.storage.cluster.services.lease import renew
from logmq.storage.cluster.services.services import (
    RETRY_MAX_S,
    RETRY_S,
    TRANSACTION_SIZE_MAX,
    KVStore,
    Presence,
    ServiceTimeout,
    follow,
    until_answered,
)
from logmq.storage.engine import Node
from logmq.storage.life import Life, Phase

_log = logger(__name__)

_VERDICTS_S = 2.0
"""For how long an applicant keeps its clients waiting while verdicts are missing."""
_LOOK_INTERVAL_S = 1.0
"""An applicant also looks without news, which a broken watch would miss."""
_SUSPICION_S = 0.5
"""After this time, a member without a verdict may have crashed."""
_HEAD_START_S = 5.0
"""After an outage, a standby leaves an empty cluster to the former members for this long. Its address may be wrong."""
_WITHDRAWAL_S = 1.0


class Prober(Protocol):
    """Finds out which process answers at an address (peers/introduction.py). `name` is that of this one."""

    name: str

    async def name_at(self, host: str, port: int) -> str | None:
        """Ask the process at an address for its name. Raises: OSError."""
        ...


class _TaskForEach:
    """Runs one task for each of a changing set of brokers."""

    def __init__(self, work: Callable[[str, Announcement], Coroutine[Any, Any, None]]) -> None:
        self._work = work
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def update(self, brokers: Mapping[str, Announcement]) -> None:
        for name in [name for name in self._tasks if name not in brokers]:
            self._tasks.pop(name).cancel()
        for name, announced in brokers.items():
            if name not in self._tasks:
                self._tasks[name] = asyncio.create_task(self._work(name, announced))


# -- the applicant -----------------------------------------------------------------------------------------------------


class Applicant:
    """One attempt of this broker to be admitted."""

    def __init__(self, kv: KVStore, prober: Prober, life: Life, address: tuple[str, int], machine: str) -> None:
        self._kv = kv
        self._prober = prober
        self._life = life
        self._address = address
        self._machine = machine
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        self._yields_until_s = self._began_s + (_HEAD_START_S if life.was_standby else 0)
        self._changed = asyncio.Event()
        self._suspicions = _TaskForEach(self._evict_if_crashed)
        self._reported: str | None = None

    @asynccontextmanager
    async def turn(self, application: Presence, lease_s: float) -> AsyncIterator[None]:
        """Wait to be admitted. The block announces this broker. Raises: ServiceTimeout: the lease has ended."""
        renewing = asyncio.create_task(renew(application, lease_s))
        try:
            await self._wait(renewing)
            self._life.enter(Phase.JOINING)
            yield
        finally:
            renewing.cancel()
            with suppress(ServiceTimeout, TimeoutError):  # then its lease ends it
                async with asyncio.timeout(_WITHDRAWAL_S):
                    await application.withdraw()

    async def _wait(self, renewing: asyncio.Task[None]) -> None:
        watches = [asyncio.create_task(follow(self._kv, prefix, self._wake)) for prefix in (JOINING, BROKERS)]
        try:
            while not renewing.done():
                self._changed.clear()
                with suppress(ServiceTimeout):
                    if await self._take_turn(renewing):
                        return
                with suppress(TimeoutError):
                    async with asyncio.timeout(_LOOK_INTERVAL_S):
                        await self._changed.wait()
            raise ServiceTimeout(f"its lease in {self._kv.name} has ended")
        finally:
            self._suspicions.update({})
            for watch in watches:
                watch.cancel()

    async def _wake(self) -> None:
        self._changed.set()

    async def _take_turn(self, renewing: asyncio.Task[None]) -> bool:
        name = self._prober.name
        applicants = await read_applicants(self._kv)
        brokers = await read_brokers(self._kv)  # second: whoever had the turn and has withdrawn is among them
        if name not in applicants.by_name:
            renewing.cancel()  # the lease may outlive its key
            return False

        if earlier := applicants.predecessors_of(name):  # one of them may have the turn
            await self._kv.commit({}, {}, [APPLICANTS + one for one in earlier])
        if (obstacle := applicants.obstacle(name, brokers)) is not None:
            self._stand_by(obstacle)
            return False
        if not brokers and self._loop.time() < self._yields_until_s:
            return False
        if not applicants.is_turn_free_for(name):
            return False
        unchanged = {TURN: applicants.turn.revision, APPLICANTS + name: applicants.by_name[name].revision}
        return await self._kv.commit(unchanged, {TURN: name.encode()}) is not None

    def _stand_by(self, obstacle: Obstacle) -> None:
        self._suspicions.update(obstacle.silent)
        if obstacle.is_certain:  # so a member is back
            self._yields_until_s = self._began_s
        if not obstacle.is_certain and self._loop.time() < self._began_s + _VERDICTS_S:
            return
        self._life.enter(Phase.STANDING_BY)
        if obstacle.reason != self._reported:
            self._reported = obstacle.reason
            _log.warning(
                "this broker stands by until the others reach it or have left; to run them together, give each an"
                " address of its own with --advertise",
                extra={"reason": obstacle.reason},
            )

    async def _evict_if_crashed(self, incarnation: str, member: Announcement) -> None:
        """Challenge a member that gives no verdict, as another member would. There may be no other."""
        while True:
            await asyncio.sleep(_SUSPICION_S)
            with suppress(ServiceTimeout):
                if await self._seems_crashed(member) and await challenge(self._kv, {}, incarnation, member.revision):
                    _log.warning("evicted a broker that has crashed", extra={"address": member.address})
                    return

    async def _seems_crashed(self, member: Announcement) -> bool:
        if (member.node.host, member.node.port) == self._address:
            return member.machine == self._machine  # as when its container was restarted
        try:
            await self._prober.name_at(member.node.host, member.node.port)
        except (OSError, ValueError) as error:
            return isinstance(error, ConnectionRefusedError)
        return False


# -- the members -------------------------------------------------------------------------------------------------------


async def reach_applicants(leadership: Leadership, node: Node, prober: Prober) -> None:
    """Give this member's verdict on each applicant, until cancelled."""
    kv = leadership.kv

    async def judge(name: str, applicant: Announcement) -> None:
        key = verdict_key(name, leadership.incarnation)
        backoff = Backoff(RETRY_S, RETRY_MAX_S)
        written = None
        while written != "":
            verdict = await _verdict(prober, node, name, applicant.node)
            if verdict != written:
                await until_answered(partial(kv.commit, leadership.alive, {key: verdict.encode()}))
                written = verdict
            await asyncio.sleep(backoff.next_pause_s())

    judges = _TaskForEach(judge)

    async def look() -> None:
        applicants = await read_applicants(kv)
        judges.update({name: one for name, one in applicants.by_name.items() if name != prober.name})
        if outdated := applicants.outdated_verdicts():
            await kv.commit({}, {}, outdated[:TRANSACTION_SIZE_MAX])

    try:
        await follow(kv, JOINING, look)
    finally:
        judges.update({})


async def _verdict(prober: Prober, own: Node, name: str, applicant: Node) -> str:
    """Empty if the applicant answers at its address; otherwise what is wrong."""
    if (applicant.host, applicant.port) == (
        own.host,
        own.port,
    ):  # a router may lead to either, so asking proves nothing
        return "both advertise that address"
    try:
        found = await prober.name_at(applicant.host, applicant.port)
    except (OSError, ValueError) as error:  # the latter for a malformed host name
        return str(error) or "it does not answer there"
    return "" if found == name else "another server is at that address"
