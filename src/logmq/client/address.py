"""The address of a broker, as users write it.

broker.example.com:8080                                  without TLS
9000                                                     that port of this machine
http://localhost:8080/                                   as it stands in a browser; https:// for TLS
logmqs://broker.example.com:8080                         with TLS, trusting the system's authorities
logmqs://broker.example.com?ca=ca.pem                    trusting those in a file
logmqs://broker.example.com?cert=me.pem&key=me-key.pem   presenting a certificate
logmqs://localhost?verify=no                             without verifying the broker
logmqs://alice:secret@broker.example.com                 as a user; %-encode all but letters and digits
wss://mq.example.com                                     through an HTTP router; ws:// without TLS
wss://alice@example.com:8443/logmq?ca=ca.pem             with a user, a port, the router's path and TLS options
wss://mq.example.com?proxy=env                           through the proxy in HTTPS_PROXY
"""

import re
import socket
from dataclasses import dataclass, field, replace
from urllib.parse import unquote

from logmq.client.tls import ClientTls

PORT = 8080
_PLAIN, _TLS = "logmq://", "logmqs://"
_BROWSERS = {"http://": _PLAIN, "https://": _TLS}
_WS, _WSS = "ws://", "wss://"
_ROUTER_PORTS = {_WS: 80, _WSS: 443}
_PREFIX = re.compile(r"(?:/[A-Za-z0-9._~%-]+)*")
_NOT_IN_HOSTS = set(" /?")
_USUAL_PORT_MIN = 1000
"""`::1:8080` could be an address or one with a port. A last group below this is hardly meant as a port."""
_FILES = {"ca": "ca", "cert": "certificate", "key": "key"}


@dataclass(frozen=True, slots=True)
class Login:
    """A user and its password, which is never shown."""

    user: str
    password: str = field(default="", repr=False)
    """Empty if not known yet."""

    def request(self) -> bytes:
        """The AUTH command. Raises: ValueError: the password does not fit into one line."""
        words = f"{self.user}{self.password}"
        if not self.user or " " in self.user or not self.password or not words.isprintable():
            raise ValueError(f"user {self.user!r} needs a password of printable characters")
        return f"AUTH {self.user} {self.password}\n".encode()


@dataclass(unsafe_hash=True, slots=True)
class Router:
    """An HTTP router in front of the brokers."""

    host: str
    port: int
    prefix: str = ""
    """The path under which it has them, such as `/logmq`."""
    has_led_to_broker: bool = field(default=False, compare=False, repr=False)
    """Set by the first tunnel. The address is then known to be right, so a page of the router's own is an outage."""
    uses_proxy: bool = False
    """Whether it is reached through the HTTP proxy that the environment names."""


@dataclass(frozen=True, slots=True)
class Address:
    """A host and a TCP port, with TLS and a login if they are not None.

    With a `router`, connections go there. `host` and `port` then say which broker is wanted: the one that advertises
    them, or any if they are the router's own.
    """

    host: str
    port: int
    tls: ClientTls | None = None
    login: Login | None = None
    router: Router | None = None

    @property
    def endpoint(self) -> tuple[str, int]:
        """The host and the port to connect to."""
        first = self.router or self
        return first.host, first.port

    def __str__(self) -> str:
        place = _show_place(self.host, self.port)
        if self.router is None:
            return place if self.tls is None else f"{_TLS}{place}"

        scheme = _WS if self.tls is None else _WSS
        endpoint = _show_place(*self.endpoint)
        url = scheme + endpoint.removesuffix(f":{_ROUTER_PORTS[scheme]}") + self.router.prefix
        return url if place == endpoint else f"{place} behind {url}"


def tunnel_hint(address: Address) -> str:
    """Advice for a client that has found only HTTP at this address."""
    routed = replace(address, router=Router(address.host, address.port))
    return f"behind an HTTP router, start the broker with --websocket-tunnel, and use the address {routed}"


def _show_place(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_several(text: str) -> list[Address]:
    """Read `a:1,b:2`, or `logmqs://user@a:1,b:2?ca=FILE`, whose scheme, login and options apply to all hosts."""
    if text.count("://") > 1:
        return [parse_address(one) for one in text.split(",")]
    front, question_mark, options = text.strip().partition("?")
    start = max(front.find("://") + 3 if "://" in front else 0, front.rfind("@") + 1)
    hosts = front[start:].split(",")
    return [parse_address(f"{front[:start]}{host.strip()}{question_mark}{options}") for host in hosts]


def parse_address(text: str) -> Address:
    """Read `host:port`, `host`, `port`, `:port` or `[IPv6]:port`; the host defaults to 127.0.0.1, the port to 8080.

    `logmqs://` in front of it means TLS; `?ca=FILE`, `cert=FILE`, `key=FILE` and `verify=no` may follow, joined by `&`.
    `logmq://` and `logmqs://` may be followed by `user:password@`, or `user@` alone. `http://` and `https://` mean the
    same, with a port. `ws://` and `wss://` name an HTTP router, by default on port 80 or 443, and may have a path.
    With `proxy=env`, `wss://` uses the proxy in `HTTPS_PROXY`.

    Raises:
        ValueError: the text is none of these, or could be two of them.
    """
    text = text.strip()
    if text.startswith((_WS, _WSS)):
        return _parse_routed(text)

    named = text
    for scheme, meaning in _BROWSERS.items():
        if text.startswith(scheme):
            named = meaning + text.removeprefix(scheme)
    with_tls = named.startswith(_TLS)
    login, place = _parse_login(named.removeprefix(_TLS if with_tls else _PLAIN), named)
    place, _, options = place.partition("?") if with_tls else (place, "", "")
    host, port = _parse_place(place.removesuffix("/"), text)
    if port is None and named != text:
        raise _invalid(text, ": name the port, since a browser would assume 80 or 443; for an HTTP router, use wss://")
    return Address(host, port or PORT, _parse_tls(options, text) if with_tls else None, login)


def _parse_routed(text: str) -> Address:
    scheme = _WSS if text.startswith(_WSS) else _WS
    login, rest = _parse_login(text.removeprefix(scheme), text)
    rest, _, options = rest.partition("?")
    place, slash, path = rest.partition("/")
    prefix = (slash + path).removesuffix("/")
    if not _PREFIX.fullmatch(prefix):
        raise _invalid(text, ": %-encode the special characters of its path")
    if options and scheme == _WS:
        raise _invalid(text, ": options are for TLS, which needs wss://")

    host, port = _parse_place(place, text)
    tls_options = "&".join([option for option in options.split("&") if option != "proxy=env"])
    router = Router(host, port or _ROUTER_PORTS[scheme], prefix, uses_proxy=tls_options != options)
    tls = _parse_tls(tls_options, text) if scheme == _WSS else None
    return Address(router.host, router.port, tls, login, router)


def _parse_login(rest: str, text: str) -> tuple[Login | None, str]:
    """Split the login from the rest of the address."""
    if "@" not in rest.partition("?")[0] or not text.startswith((_PLAIN, _TLS, _WS, _WSS)):
        return None, rest
    login, _, place = rest.partition("@")
    user, _, password = login.partition(":")
    if not user:
        raise _invalid(text, ": there is no user before the @")
    return Login(unquote(user), unquote(password)), place


def _parse_place(place: str, text: str) -> tuple[str, int | None]:
    """The host, and the port if there is one."""
    if "," in place:
        raise _invalid(text, " but several: name one, since any broker of a cluster answers")
    if place.isascii() and place.isdigit():  # the system would take it for a number of four bytes
        place = f":{place}"
    if place.startswith("["):
        host, bracket, rest = place[1:].partition("]")
        if not bracket or rest[:1] not in ("", ":") or not _is_ipv6(host):
            raise _invalid(text)
        port = rest[1:]
    elif place.count(":") > 1:
        host, port = _parse_bare_ipv6(place, text)
    else:
        host, _, port = place.partition(":")
    if not place or not host.isprintable() or set(host) & _NOT_IN_HOSTS or not (port == "" or _is_port(port)):
        raise _invalid(text)
    if host.isdigit():
        raise _invalid(text)
    return host or "127.0.0.1", int(port) if port else None


def _parse_bare_ipv6(place: str, text: str) -> tuple[str, str]:
    """An IPv6 address without brackets, and the port if it can be nothing else."""
    host, _, port = place.rpartition(":")
    has_port = _is_ipv6(host) and _is_port(port) and int(port) >= _USUAL_PORT_MIN
    if not _is_ipv6(place):
        if not has_port:
            raise _invalid(text)
        return host, port
    if has_port:
        raise _invalid(text, f" alone: write [{host}]:{port} for port {port}, or [{place}]")
    return place, ""


def _is_ipv6(text: str) -> bool:
    try:
        socket.inet_pton(socket.AF_INET6, text.partition("%")[0])  # a zone may follow: fe80::1%eth0
    except OSError, UnicodeError, ValueError:
        return False
    return True


def _parse_tls(options: str, text: str) -> ClientTls:
    files: dict[str, str] = {}
    verify = True
    for option in options.split("&") if options else ():
        name, _, value = option.partition("=")
        if name in _FILES and value and _FILES[name] not in files:
            files[_FILES[name]] = unquote(value)
        elif name == "verify" and value in ("yes", "no"):
            verify = value == "yes"
        else:
            raise _invalid(
                text, f": {option!r} is none of ca=FILE, cert=FILE, key=FILE, verify=no, or for wss:// proxy=env"
            )
    if "key" in files and "certificate" not in files:
        raise _invalid(text, ": a key needs the certificate that it belongs to, cert=FILE")
    return ClientTls(files.get("ca"), files.get("certificate"), files.get("key"), verify)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and 0 < int(text[:6]) < 1 << 16


def _invalid(text: str, why: str = "") -> ValueError:
    example = "write host:port, such as 127.0.0.1:8080 or [::1]:8080, or logmqs://host:port?ca=FILE for TLS"
    if text.startswith("http"):
        example += ", or wss://host/path behind a proxy"
    shown = re.sub(r"://[^@?]*@", "://...@", text)  # there may be a password
    return ValueError(f"{shown!r} is not an address{why or ': ' + example}")
