"""The address at which other brokers reach this one, if it listens on every interface."""

import asyncio
import socket
from contextlib import closing, suppress

from logmq.config.kinds import is_postgresql
from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.storage.cluster.services.connecting import endpoints_of

_log = logger(__name__)

_ELSEWHERE = "192.0.2.1"
"""An address for documentation (RFC 5737), to which only the default route leads."""


async def own_address(cluster: str, *, has_ipv6: bool = True) -> str:
    """This machine's address on the route to etcd or PostgreSQL, since others cannot connect to a wildcard address.

    Unless the broker `has_ipv6` among the addresses that it listens on, the result is an IPv4 address.
    The first node that has a route counts; the names of others may not resolve. Raises: StartupError: none has.
    """
    reason = ""
    for endpoint in endpoints_of(cluster):
        host, _, port = endpoint.rpartition(":")
        if not host or host.startswith("/"):  # a Unix socket, which only brokers on this machine can share
            return "127.0.0.1"
        try:
            address = await _address_towards(host.strip("[]"), int(port))
        except OSError as error:
            reason = error.strerror or str(error)
            continue
        if ":" in address and not has_ipv6:
            return await _ipv4_address(host.strip("[]"), int(port))
        return address
    service = "PostgreSQL" if is_postgresql(cluster) else "etcd"
    raise StartupError(
        f"this machine's address is not known, as it has no route to {service} ({reason}): set --advertise"
    )


async def _ipv4_address(host: str, port: int) -> str:
    """The address on the IPv4 route to a service, or else on the default route, or else that of the loopback."""
    with suppress(OSError):
        return await _address_towards(host, port, socket.AF_INET)
    _log.warning("the cluster's network uses IPv6, but this broker listens only on IPv4; to use both, set --host ::")
    with suppress(OSError):
        return await _address_towards(_ELSEWHERE, port)
    return "127.0.0.1"


async def _address_towards(host: str, port: int, family: int = socket.AF_UNSPEC) -> str:
    """Let the system choose an interface. Nothing is sent. Raises: OSError."""
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        asyncio.DatagramProtocol, remote_addr=(host, port), family=family
    )
    with closing(transport):
        return str(transport.get_extra_info("sockname")[0])
