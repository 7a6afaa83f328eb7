"""Additional addresses to listen on, and for which clients: `kafka://0.0.0.0:9092`.

    any                   all protocols, as on the main port
    text, kafka, http     only that protocol

On an address for one protocol, other clients get an explanation, if their protocol has text, and are disconnected.
"""

import re

from msgspec import Struct

PROTOCOLS = ("any", "text", "kafka", "http")
_PORT_MAX = 65_535
_FORM = r"(?P<protocol>[A-Za-z]+)://(?:\[(?P<bracketed>[0-9A-Fa-f:.]+(?:%[\w.-]+)?)\]|(?P<host>[^\s:/,@\[\]]+)):(?P<port>[0-9]{1,5})"


class ListenAddress(Struct, frozen=True):
    """One listening address; with port 0 the system chooses one."""

    protocol: str
    host: str
    port: int

    def __post_init__(self) -> None:
        assert self.protocol in PROTOCOLS, self.protocol
        assert 0 <= self.port <= _PORT_MAX, self.port

    @classmethod
    def parse(cls, text: str) -> ListenAddress:
        """Parse `kafka://0.0.0.0:9092` or `text://[::1]:8081`. Raises: ValueError."""
        match = re.fullmatch(_FORM, text)
        if match is None or match["protocol"].lower() not in PROTOCOLS or int(match["port"]) > _PORT_MAX:
            raise ValueError(text)
        host = match["bracketed"] or match["host"]
        if not host.isprintable():
            raise ValueError(text)
        return cls(match["protocol"].lower(), host, int(match["port"]))

    def __str__(self) -> str:
        return f"{self.protocol}://{show_address(self.host, self.port)}"


def show_address(host: str, port: int) -> str:
    """Host and port as one text, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
