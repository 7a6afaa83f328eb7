"""The proxies whose `X-Forwarded-For` the broker believes."""

import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from logmq.wire.addresses import plain_address

_WITH_PORT = re.compile(r"\[(.+)\](?::\d+)?|([\d.]+):\d+")
_HOPS_MAX = 10


class TrustedProxies:
    """A set of addresses, given as networks such as `10.0.0.0/8`."""

    def __init__(self, networks: Iterable[str]) -> None:
        self._networks = list(map(ip_network, networks))

    def __contains__(self, address: str) -> bool:
        parsed = _parse(address) if self._networks else None
        return parsed is not None and any(parsed in network for network in self._networks)

    def client_of(self, address: str, headers: Iterable[tuple[bytes, bytes]]) -> str:
        """The client's address for a request from the socket at `address`.

        A client can put anything into the header, so only the entries that trusted proxies have appended count.
        """
        if address not in self:
            return address
        listed = b",".join([value for name, value in headers if name == b"x-forwarded-for"]).decode("latin-1")
        for entry in reversed(listed.split(",")[-_HOPS_MAX:]):
            if address not in self or (appended := _parse(entry.strip())) is None:
                break
            address = str(appended)
        return address


def _parse(text: str) -> IPv4Address | IPv6Address | None:
    if found := _WITH_PORT.fullmatch(text):
        text = found[1] or found[2]
    try:
        return ip_address(plain_address(text))
    except ValueError:
        return None
