"""A broker that starts at the address of a dead one: others need not wait for the dead one's lease.

Only one process can listen at an address of a machine. So a broker that has bound its port knows that an earlier one
with the same address is gone, if that ran on the same machine; on others the same address may be somebody else's
(127.0.0.1, or that of a container). If it is wrong nevertheless, nothing is lost: the other broker can commit nothing
more, and rejoins as if its lease had expired.
"""

from __future__ import annotations

import platform
from pathlib import Path
from uuid import getnode

from logmq.diagnostics.log_relay import logger
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.services.services import Keys
from logmq.storage.cluster.view import announced

_log = logger(__name__)

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""On Linux: a new one each time that the machine is started."""


def this_machine() -> str:
    """A name that no other machine or container has, as long as this one runs."""
    boot = _BOOT_ID.read_text().strip() if _BOOT_ID.exists() else f"{getnode():x}"
    return f"{boot}/{platform.node()}"


def place_of(address: tuple[str, int], machine: str) -> str:
    """A key for this address and host that stays the same across restarts and reboots.

    Empty for a command, which listens nowhere.
    """
    return f"{address[0]}:{address[1]} {machine.partition('/')[2]}" if address[1] else ""


async def evict_predecessor(keys: Keys, address: tuple[str, int], machine: str) -> set[int]:
    """Delete the keys of dead brokers that had this address, which this process listens at.

    Returns the node ids of all others. Raises: OutcomeUnknown.
    """
    others: set[int] = set()
    for key, stored in (await keys.under(BROKERS)).items():
        found = announced(stored)
        if not address[1] or (found.node.host, found.node.port, found.machine) != (*address, machine):
            others.add(found.node.node_id)
        else:
            await keys.commit({key: stored.revision}, {}, [key])
            _log.warning(
                "the previous broker at this address did not shut down cleanly; taking over its lanes now",
                extra={"broker": key.removeprefix(BROKERS), "address": f"{address[0]}:{address[1]}"},
            )
    return others
