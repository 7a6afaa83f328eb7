"""Keeps the lease of this broker in etcd, without which the others consider it dead."""

import asyncio

from logmq.diagnostics.log_relay import logger
from logmq.storage.cluster.services.services import RENEW_TIMEOUTS, Presence, ServiceTimeout

_log = logger("logmq.storage.cluster.lease")

RENEWALS = 4
"""How often a lease is renewed in the time that it lasts."""
DATABASE_RENEWALS = 8
"""A database is shared with other programs, and stalls more often. This outlasts a stall of 7/8 of the lease."""
_ATTEMPTS = 15
"""After a failed renewal, the pause is the lease's duration divided by this number."""
_STALL_S = 0.5
"""If this process was stalled for longer than this, a missing response is blamed on the stall and not on etcd."""


async def renew(presence: Presence, lease_s: float, renewals: int = RENEWALS) -> None:
    """Keep renewing the lease; returns when it has expired, or when that cannot be known.

    On a busy machine this process may hardly run for seconds, and miss answers that etcd has given. The lease may then
    still be valid, so etcd is asked again first, for as long as another lease at most.
    """
    clock = asyncio.get_running_loop()
    last = due = clock.time()
    reported = None
    while True:
        asked = clock.time()
        left = last + lease_s - asked
        if left <= (-lease_s if asked - due > _STALL_S else 0):
            return
        timeout_s = left if left > 0 else lease_s / RENEW_TIMEOUTS
        try:
            async with asyncio.timeout(timeout_s):
                if not await presence.renew():
                    return
            last = asked
            pause_s = max(0.0, asked + lease_s / renewals - clock.time())  # a slow answer has used up some of it
            due = clock.time() + pause_s
        except (ServiceTimeout, TimeoutError) as error:
            if reported != last:  # once for each outage
                reason = str(error) or "the lease has expired"
                _log.warning("cannot renew this broker's lease", extra={"reason": reason})
            reported = last
            pause_s = lease_s / _ATTEMPTS
            due = asked + min(timeout_s, lease_s / 2) + pause_s  # no attempt takes longer if this process runs
        await asyncio.sleep(pause_s)
