"""The address at which other brokers reach this one, if it listens on every interface."""

from __future__ import annotations

import asyncio

from logmq.config.kinds import is_postgresql
from logmq.errors import StartupError
from logmq.storage.cluster.services.connecting import endpoints_of


async def own_address(cluster: str) -> str:
    """This machine's address on the route to etcd or PostgreSQL, since others cannot connect to a wildcard address.

    The first node that has a route counts; the names of others may not resolve. Raises: StartupError: none has.
    """
    reason = ""
    for endpoint in endpoints_of(cluster):
        host, _, port = endpoint.rpartition(":")
        if not host or host.startswith("/"):  # a Unix socket, which only brokers on this machine can share
            return "127.0.0.1"
        try:
            transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
                asyncio.DatagramProtocol, remote_addr=(host.strip("[]"), int(port))
            )  # sends nothing: the system only chooses the interface
        except OSError as error:
            reason = error.strerror or str(error)
            continue
        try:
            return str(transport.get_extra_info("sockname")[0])
        finally:
            transport.close()
    service = "PostgreSQL" if is_postgresql(cluster) else "etcd"
    raise StartupError(
        f"this machine's address is not known, as it has no route to {service} ({reason}): set --advertise"
    )
