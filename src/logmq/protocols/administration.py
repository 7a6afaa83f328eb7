"""What all protocols do before an administrative request, such as one that changes a user or deletes a topic."""

import asyncio

from logmq.broker.broker import BrokerCore
from logmq.security.security import Security


async def catch_up(broker: BrokerCore, security: Security) -> None:
    """Learn of all changes that other brokers have made by now. Call it before the client's rights are checked.

    If etcd does not answer, this gives up after a few seconds: a read is then answered from what is known, and a change
    fails by itself.
    """
    if not broker.alone:
        await asyncio.gather(security.refresher.try_refresh(), broker.refresher.try_refresh())
