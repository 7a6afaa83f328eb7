"""Deciding which protocol number a cluster has, and which brokers may join it.

Each broker announces its own number. A broker that finds that the lowest number among them has risen

    1. writes that number into the location's mark (identity.py), and then
    2. reads the announcements again.

A starting broker of any version does the opposite: it announces itself, and then checks the mark before it reads or
leads anything. So an older broker is either seen in (2), or it sees the mark from (1) and exits.
"""

from contextlib import suppress

from logmq.errors import StartupError
from logmq.storage.cluster.formats import OLDEST_FORMAT
from logmq.storage.cluster.metadata import identity
from logmq.storage.cluster.metadata.applicants import read_brokers
from logmq.storage.cluster.services.services import KVStore, Objects
from logmq.wire.protocol import PREVIOUS_PROTOCOL, PROTOCOL


class FormatGate:
    """Tells one broker which protocol number its cluster has."""

    def __init__(self, kv: KVStore, objects: Objects) -> None:
        self.protocol = OLDEST_FORMAT
        """No broker with a lower protocol number runs or can join. It never falls."""
        self._kv = kv
        self._objects = objects

    async def enter(self) -> None:
        """Advance for the first time, before this broker writes any object. Raises: StartupError, ServiceTimeout."""
        await self.advance()
        if self.protocol < PREVIOUS_PROTOCOL:  # a broker that is too old may have started at the same moment
            await check_members(self._kv)

    async def advance(self) -> None:
        """Rise to the number of the lowest running broker. Raises: ServiceTimeout."""
        if self.protocol == PROTOCOL:
            return
        lowest = await self._lowest_protocol()
        if lowest <= self.protocol:
            return

        with suppress(identity.ForeignObjects):  # whatever else uses the location reports that
            is_marked = await identity.raise_protocol(self._kv, self._objects, lowest)
            if is_marked and await self._lowest_protocol() >= lowest:
                self.protocol = max(self.protocol, lowest)

    async def _lowest_protocol(self) -> int:
        brokers = await read_brokers(self._kv)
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
