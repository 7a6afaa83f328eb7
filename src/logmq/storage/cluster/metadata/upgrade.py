"""Deciding which protocol number a cluster has, and which brokers may join it.

Each broker announces its own number. A broker that finds that the lowest number among them has risen

    1. writes that number into the location's mark (identity.py), and then
    2. reads the announcements again.

A starting broker of any version does the opposite: it announces itself, and then checks the mark before it reads or
leads anything. So an older broker is either seen in (2), or it sees the mark from (1) and exits.

A missing announcement does not prove that a broker has stopped. After an outage of etcd or PostgreSQL all leases may
have lapsed, and a new broker may be the first to return. So a mark with the previous number is raised only by a broker
that has been a member without a break for several leases, which gives the older brokers time to return too.
"""

from collections.abc import Mapping
from contextlib import suppress

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import OLDEST_FORMAT
from logmq.storage.cluster.metadata import identity
from logmq.storage.cluster.metadata.applicants import read_brokers
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.view import Announcement
from logmq.storage.cluster.services.services import KVStore, Objects
from logmq.wire.protocol import PREVIOUS_PROTOCOL, PROTOCOL

_log = logger(__name__)

_LEASE_COUNT = 3
"""For how many leases a broker must have been a member before it raises the previous number."""


class FormatGate:
    """Tells one broker which protocol number its cluster has."""

    def __init__(self, leadership: Leadership, objects: Objects, lease_s: float, clock: Clock) -> None:
        """The broker has just announced itself. Each time it rejoins, it gets a new gate."""
        self.protocol = OLDEST_FORMAT
        """No broker with a lower protocol number runs or can join. It never falls."""
        self._kv = leadership.kv
        self._incarnation = leadership.incarnation
        self._objects = objects
        self._clock = clock
        self._wait_s = _LEASE_COUNT * lease_s
        self._unbroken_since_s = clock.monotonic()

    def note_break(self) -> None:
        """Note that the KV store has not answered. The leases of other brokers may have lapsed meanwhile."""
        self._unbroken_since_s = self._clock.monotonic()

    async def enter(self) -> None:
        """Advance for the first time, before this broker writes any object. Raises: StartupError, ServiceTimeout."""
        await self.advance()
        if self.protocol < PREVIOUS_PROTOCOL:  # a broker that is too old may have started at the same moment
            await check_members(self._kv)
        elif self.protocol < PROTOCOL:
            _log.info(
                "the cluster still has the previous protocol number, and refuses clients of this release; the number"
                f" rises once no older broker runs, but {self._wait_s:g} s after this broker has joined at the earliest"
            )

    async def advance(self) -> None:
        """Rise to the number of the lowest running broker. Raises: ServiceTimeout."""
        if self.protocol == PROTOCOL:
            return
        brokers = await read_brokers(self._kv)
        lowest = _lowest_protocol(brokers)
        if lowest <= self.protocol:
            return

        with suppress(identity.ForeignObjects):  # whatever else uses the location reports that
            kept = None if self._is_established(brokers) else PREVIOUS_PROTOCOL
            marked = await identity.raise_protocol(self._kv, self._objects, lowest, unless=kept)
            if marked is None:
                return
            if marked == kept:
                self.protocol = max(self.protocol, min(lowest, marked))
            elif _lowest_protocol(await read_brokers(self._kv)) >= lowest:
                self.protocol = max(self.protocol, lowest)

    def _is_established(self, brokers: Mapping[str, Announcement]) -> bool:
        """Whether this broker has been a member for long enough. Its own lease may have lapsed a moment ago."""
        return self._incarnation in brokers and self._clock.monotonic() - self._unbroken_since_s >= self._wait_s


def _lowest_protocol(brokers: Mapping[str, Announcement]) -> int:
    return min([PROTOCOL, *(one.protocol for one in brokers.values())])


async def check_members(kv: KVStore) -> None:
    """Check that no member's protocol number differs from this broker's by more than one.

    Raises: StartupError, ServiceTimeout.
    """
    for member in (await read_brokers(kv)).values():
        if abs(member.protocol - PROTOCOL) > 1:
            raise StartupError(
                f"broker {member.node.node_id} runs LogMQ {member.version} with protocol {member.protocol}, and this"
                f" LogMQ has protocol {PROTOCOL}; the brokers of a cluster may differ by one at most: upgrade all of"
                " them to a release in between, or stop all of them before you start this release"
            )
