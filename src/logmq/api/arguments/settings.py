"""The arguments of `Client` and `AsyncClient`, completed from the same environment variables as the command line."""

import os
from collections.abc import Sequence
from dataclasses import replace

from logmq.client.address import Address, Login, parse_several
from logmq.client.connecting import SERVER
from logmq.client.environment import PASSWORD, PASSWORD_FILE, SERVER_VARIABLE, USER, password_in_environment
from logmq.records.batches import Compression
from logmq.records.compression import CODECS
from logmq.values.arguments import Duration, check_seconds, checked

TIMEOUT_S = 30.0
"""Long enough for a restart, and for a cluster to replace a broker that has died."""


def check_timeout(timeout: Duration) -> float:
    """Return the seconds of a client's timeout. Raises: TypeError, ValueError."""
    if not (seconds := check_seconds(timeout, "timeout")):
        raise ValueError("timeout must be more than 0 seconds")
    return min(seconds, 1e6)  # timers and requests cannot take infinity


def seeds_of(server: object, user: str | None, password: str | None) -> list[Address]:
    """The addresses to try first, each with the login. Raises: TypeError, ValueError, OSError."""
    if isinstance(server, Address):
        return [replace(server, login=_login(server.login, user, password))]
    if server is None:
        server = os.environ.get(SERVER_VARIABLE) or SERVER
    texts = [server] if isinstance(server, str) else server
    if not isinstance(texts, Sequence) or isinstance(texts, bytes) or not texts:
        raise TypeError(f"server must be an address such as '127.0.0.1:8080', or a list of them, not {texts!r}")
    addresses = [address for text in texts for address in parse_several(checked(text, str, "an address"))]
    if len({address.tls for address in addresses}) > 1:
        raise ValueError("all addresses must have the same TLS options: write logmqs://a:8080,b:8080?ca=FILE")
    login = _login(next((one.login for one in addresses if one.login is not None), None), user, password)
    return [replace(address, login=login) for address in addresses]


def _login(in_address: Login | None, user: str | None, password: str | None) -> Login | None:
    name: str | None
    if user is not None:
        name = checked(user, str, "user")
    elif in_address:
        name = in_address.user
    else:
        name = os.environ.get(USER)
    if not name:
        if password is not None:
            raise ValueError(f"a password needs a user: pass user=, or set {USER}")
        return None
    if password is None:
        password = in_address.password if in_address is not None and in_address.user == name else None
    secret = checked(password or password_in_environment(os.environ) or "", str, "password")
    if not secret:
        raise ValueError(f"user {name} needs a password: pass password=, or set {PASSWORD_FILE} or {PASSWORD}")
    return Login(name, secret)


def check_compression(name: str | None) -> Compression:
    """The codec of this name. Raises: TypeError, ValueError."""
    if name is None:
        return Compression.NONE
    if checked(name, str, "compression") not in CODECS:
        raise ValueError(f"unknown compression {name!r}; use one of {', '.join(CODECS)}, or None")
    return CODECS[name]
