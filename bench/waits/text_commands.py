"""The text commands with the largest answers."""

import socket
from collections.abc import Callable, Iterator
from functools import partial

from logmq.client.address import Address
from logmq.limits import PARTITION_COUNT_MAX

_TIMEOUT_S = 60.0
_COMMANDS = (
    "TOPICS", "DESCRIBE wide", "GROUPS", "GROUP billing", "ACLS", "USERS", "TOKENS", "HELP",
    f"CREATE wider {PARTITION_COUNT_MAX}", "ALTER wider retention.ms=1d", "DROP wider", "FORGET billing",
    "CONSUME long earliest 100000",
)  # fmt: skip


def all_of(address: Address, user: str, password: str) -> Iterator[tuple[str, Callable[[], None]]]:
    """All of them."""
    for command in _COMMANDS:
        yield command, partial(_ask, address, f"AUTH {user} {password}\n{command}\nQUIT\n")


def _ask(address: Address, lines: str) -> None:
    """Send lines and read all answers. Raises: OSError: a command failed."""
    with socket.create_connection((address.host, address.port), _TIMEOUT_S) as connection:
        connection.sendall(lines.encode())
        answers = b""
        while data := connection.recv(1 << 16):
            answers = answers[-200:] + data
    if b"ERR " in answers[-200:]:
        raise OSError(answers[-200:].decode(errors="replace").strip())
