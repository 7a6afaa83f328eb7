"""The arguments `timeout` and `connect_timeout` of `Client` and `AsyncClient`, and their defaults."""

from collections.abc import Callable, Sequence
from functools import partial

from logmq.api.arguments.settings import TIMEOUT_S, check_compression, check_timeout
from logmq.api.kafka.cluster import ConnectTimeout
from logmq.api.session.session import ClientSession
from logmq.client.address import Address
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.values.arguments import Duration, check_seconds

FIRST_CONTACT_S = 5.0
"""A broker on this machine that starts together with the program listens by then. Otherwise nobody has started it."""
_THIS_MACHINE = frozenset({"127.0.0.1", "::1", "localhost"})


def session_factory(
    seeds: Sequence[Address], timeout: Duration | None, connect_timeout: Duration | None, compression: str | None
) -> Callable[[], ClientSession]:
    """A function that makes the sessions of a client with these arguments. Raises: TypeError, ValueError."""
    timeout_s = TIMEOUT_S if timeout is None else check_timeout(timeout)
    if connect_timeout is not None:
        connect = ConnectTimeout(check_seconds(connect_timeout, "connect_timeout"))
    elif timeout is None and all(seed.host in _THIS_MACHINE and seed.router is None for seed in seeds):
        connect = ConnectTimeout(FIRST_CONTACT_S, is_for_first_contact=True)
    else:
        connect = ConnectTimeout()
    return partial(ClientSession, seeds, timeout_s, SYSTEM_CLOCK.now_ms, connect, check_compression(compression))
