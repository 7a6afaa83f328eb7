"""The kinds of settings: each parses text, formats values, and describes what it accepts."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from logmq.config.listen_address import ListenAddress, show_address
from logmq.config.payload_encoding import PayloadEncoding
from logmq.config.quantities import HOUR, parse_duration, parse_size, parse_whole, show_duration, show_size
from logmq.config.sync_mode import SyncMode
from logmq.errors import InvalidPassword
from logmq.limits import GIB, KIB, LISTENER_COUNT_MAX, PASSWORD_SIZE_MIN
from logmq.values.passwords import check_password

_UNLIMITED = {"none", "unlimited", "-1"}
INT64_MAX = (1 << 63) - 1
_MESSAGE_SIZE_LIMIT = GIB
"""The broker and its readers hold a whole message in memory."""
_SEGMENT_SIZE_MIN = KIB
"""Each segment is two files: smaller ones would flood the directory."""


class SettingKind[T](Struct, frozen=True):
    """How the values of a setting are parsed, formatted and described.

    `parse` raises ValueError for anything but what `allowed` describes; `show` writes a value so that `parse`
    reads it back. `unit` is the unit of a plain number, if it has one. With `several`, the flag may be repeated and
    the file may have a list, as an alternative to `separator` between values. A `switch` is a flag without a value.
    """

    allowed: str
    parse: Callable[[str], T]
    show: Callable[[T], str]
    unit: str = ""
    several: bool = False
    separator: str = ","
    switch: bool = False


def _bounded[N: (int, float)](parse: Callable[[str], N], minimum: N, maximum: N) -> Callable[[str], N]:
    def parse_bounded(text: str) -> N:
        value = parse(text)
        if not minimum <= value <= maximum:
            raise ValueError(text)
        return value

    return parse_bounded


def number(minimum: int, maximum: int) -> SettingKind[int]:
    """A whole number in `[minimum, maximum]`."""
    return SettingKind(f"a whole number from {minimum} to {maximum}", _bounded(parse_whole, minimum, maximum), str)


def decimal(minimum: float, maximum: float) -> SettingKind[float]:
    """A number in `[minimum, maximum]`, which may have a fraction."""

    def show(value: float) -> str:
        return f"{value:.12f}".rstrip("0").removesuffix(".")

    return SettingKind(f"a number from {show(minimum)} to {show(maximum)}", _bounded(float, minimum, maximum), show)


def duration(minimum_ms: int, meaning_of_zero: str = "") -> SettingKind[int]:
    """A time in milliseconds; `meaning_of_zero` explains 0 if it has a special meaning."""
    least = f" of at least {show_duration(minimum_ms)}," if minimum_ms else ""
    allowed = f"a time{least} such as 100ms, 30s, 10m or 7d"
    if meaning_of_zero:
        allowed += f", or 0 for {meaning_of_zero}"
    return SettingKind(allowed, _bounded(parse_duration, minimum_ms, INT64_MAX), show_duration, "ms")


def duration_between(minimum_ms: int, maximum_ms: int) -> SettingKind[int]:
    """A time in `[minimum_ms, maximum_ms]`."""
    allowed = f"a time from {show_duration(minimum_ms)} to {show_duration(maximum_ms)}, such as 500ms, 30s or 10m"
    return SettingKind(allowed, _bounded(parse_duration, minimum_ms, maximum_ms), show_duration, "ms")


def size(minimum: int, maximum: int = INT64_MAX) -> SettingKind[int]:
    """A size in bytes, in `[minimum, maximum]`."""
    bounds = f" of at least {show_size(minimum)}," if minimum else ""
    if maximum != INT64_MAX:
        bounds = f" from {show_size(minimum)} to {show_size(maximum)},"
    allowed = f"a size{bounds} such as 4096, 64MB or 1GiB"
    return SettingKind(allowed, _bounded(parse_size, minimum, maximum), show_size, "bytes")


def limit[T](kind: SettingKind[T]) -> SettingKind[T | None]:
    """A quantity of some kind, or None for no limit."""

    def parse(text: str) -> T | None:
        return None if text.lower() in _UNLIMITED else kind.parse(text)

    def show(value: T | None) -> str:
        return "none" if value is None else kind.show(value)

    return SettingKind(f"{kind.allowed}, or none (-1) for no limit", parse, show, kind.unit)


def automatic(kind: SettingKind[int]) -> SettingKind[int | None]:
    """A quantity of some kind, or None to let the broker choose."""

    def parse(text: str) -> int | None:
        return None if text.lower() == "auto" else kind.parse(text)

    def show(value: int | None) -> str:
        return "auto" if value is None else kind.show(value)

    return SettingKind(f"{kind.allowed}, or auto", parse, show, kind.unit)


def automatic_limit(kind: SettingKind[int]) -> SettingKind[int | Literal["auto"] | None]:
    """A quantity of some kind, None for no limit, or "auto" to let the broker choose."""
    explicit = limit(kind)

    def parse(text: str) -> int | Literal["auto"] | None:
        return "auto" if text.lower() == "auto" else explicit.parse(text)

    def show(value: int | Literal["auto"] | None) -> str:
        return "auto" if value == "auto" else explicit.show(value)

    return SettingKind(f"{explicit.allowed}, or auto", parse, show, kind.unit)


def _difference(minimum_ms: int = 0) -> SettingKind[int]:
    """A time whose largest value stands for no limit, as in Kafka."""
    kind = duration(minimum_ms)

    def parse(text: str) -> int:
        return INT64_MAX if text.lower() in _UNLIMITED - {"-1"} else kind.parse(text)

    def show(value: int) -> str:
        return "none" if value == INT64_MAX else kind.show(value)

    return replace(kind, allowed=f"{kind.allowed}, or none for no limit", parse=parse, show=show)


def choice(*choices: str, **others: str) -> SettingKind[str]:
    """One of a few lower-case words, accepted in any case; `others` maps more spellings to them."""

    def parse(text: str) -> str:
        word = others.get(text.lower(), text.lower())
        if word not in choices:
            raise ValueError(text)
        return word

    return SettingKind(f"one of {', '.join(choices)}", parse, str)


def level(minimum: int, maximum: int) -> SettingKind[int]:
    """A compression level, which may be negative."""

    def parse(text: str) -> int:
        if not (text.isascii() and text.removeprefix("-").isdigit() and minimum <= int(text) <= maximum):
            raise ValueError(text)
        return int(text)

    return SettingKind(f"a whole number from {minimum} to {maximum}", parse, str)


def exact_choice(*choices: str) -> SettingKind[str]:
    """A choice in Kafka's spelling, accepted in any case."""
    by_lower = {choice.lower(): choice for choice in choices}

    def parse(text: str) -> str:
        choice = by_lower.get(text.lower())
        if choice is None:
            raise ValueError(text)
        return choice

    return SettingKind(f"one of {', '.join(choices)}", parse, str)


def _parse_ratio(text: str) -> str:
    ratio = float(text)
    if not 0 <= ratio <= 1:  # also rejects NaN
        raise ValueError(text)
    return str(ratio)


def _parse_policies(text: str) -> str:
    if text.strip().lower() in {"", "none"}:
        return ""
    policies = [policy.strip().lower() for policy in text.split(",")]
    if not set(policies) <= {"compact", "delete"} or len(policies) != len(set(policies)):
        raise ValueError(text)
    return ",".join(policies)


def _parse_sync(text: str) -> SyncMode:
    if text.lower() in {"always", "never"}:
        return SyncMode(text.lower())
    return SyncMode.every(_bounded(parse_duration, 1, HOUR)(text))


def _parse_boolean(text: str) -> bool:
    values = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
    try:
        return values[text.lower()]
    except KeyError:
        raise ValueError(text) from None


def _parse_host(text: str) -> str:
    host = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    # With one colon it is a host and a port, and the system would read a number as an IPv4 address.
    if not host or not host.isprintable() or set(host) & set(" /") or host.count(":") == 1 or host.isdigit():
        raise ValueError(text)
    return host


def _parse_directory(text: str) -> Path:
    if not text or "\0" in text:
        raise ValueError(text)
    try:
        return Path(text).expanduser()
    except RuntimeError as error:
        raise ValueError(text) from error


def _parse_file(text: str) -> Path | None:
    return None if text.lower() == "none" else _parse_directory(text)


def is_postgresql(address: str | None) -> bool:
    """Whether this is the address of a PostgreSQL database."""
    return address is not None and address.startswith(("postgresql://", "postgres://", "postgresql+"))


def _parse_address(text: str) -> str | None:
    if text.lower() == "none":
        return None
    if "://" not in text or not text.isprintable() or " " in text:
        raise ValueError(text)
    return text


def _parse_password(text: str) -> str | None:
    if text.lower() == "none":
        return None
    try:
        return check_password(text)
    except InvalidPassword as error:
        raise ValueError(str(error)) from None


def _parse_cluster_id(text: str) -> str | None:
    if text.lower() == "none":
        return None
    if not re.fullmatch(r"[A-Za-z0-9_-]{22}", text):
        raise ValueError(text)
    return text


def _parse_backup(text: str) -> str | None:
    if "://" not in text and text.lower() != "none":
        return _parse_directory(text).absolute().as_uri()
    if text.startswith("file://") and not text.startswith("file:///"):
        raise ValueError(text)  # its first name would be taken for a host
    return _parse_address(text)


def _parse_site(text: str) -> str | None:
    if text.lower() == "none":
        return None
    from urllib.parse import urlsplit  # noqa: PLC0415 - only a broker with such a setting loads it

    site = urlsplit(text)
    if site.scheme not in {"http", "https"} or not site.hostname or site.query or site.fragment or site.port == 0:
        raise ValueError(text)
    return _parse_address(text)


def _parse_listen(text: str) -> tuple[ListenAddress, ...]:
    if text.lower() == "none":
        return ()
    addresses = [ListenAddress.parse(part.strip()) for part in text.split(",")]
    chosen = [(address.host, address.port) for address in addresses if address.port]
    if len(chosen) != len(set(chosen)) or len(addresses) > LISTENER_COUNT_MAX:
        raise ValueError(text)
    return tuple(addresses)


def _show_listen(addresses: tuple[ListenAddress, ...]) -> str:
    return ",".join(map(str, addresses)) or "none"


def _parse_names(text: str) -> tuple[str, ...]:
    if text.lower() == "none":
        return ()
    names = [name.strip() for name in text.split(",")]
    if not all(name and name.isprintable() and " " not in name for name in names):
        raise ValueError(text)
    return tuple(names)


def _parse_principals(text: str) -> tuple[str, ...]:
    if text.lower() == "none":
        return ()
    names = [name.strip().removeprefix("User:") for name in text.split(";")]
    if not all(name and name.isprintable() for name in names):
        raise ValueError(text)
    return tuple(names)


def _show_names(names: tuple[str, ...]) -> str:
    return ",".join(names) or "none"


def _parse_advertise(text: str) -> tuple[str, int] | None:
    if text.lower() == "none":
        return None
    address = ListenAddress.parse(f"any://{text}")
    if not address.port:
        raise ValueError(text)
    return address.host, address.port


def _show_advertise(address: tuple[str, int] | None) -> str:
    return "none" if address is None else show_address(*address)


def _parse_networks(text: str) -> tuple[str, ...]:
    from ipaddress import ip_network  # noqa: PLC0415 - hardly any start needs it

    return () if text.lower() == "none" else tuple([str(ip_network(one.strip())) for one in text.split(",")])


def _parse_declarations(text: str) -> tuple[str, ...]:
    """Only splits them, also at the ends of lines. declared_topics.py reads each."""
    return () if text == "none" else tuple(filter(None, map(str.strip, re.split("[;\n]", text))))


TOPICS = SettingKind(
    "semicolon-separated topics such as 'orders partitions=3 format=batch', or none",
    _parse_declarations,
    lambda declarations: "; ".join(declarations) or "none",
    several=True,
    separator=";",
)
NETWORKS = SettingKind(
    "comma-separated addresses or networks such as 10.0.0.0/8, or none", _parse_networks, _show_names, several=True
)
HOST = SettingKind("a host name or address such as 127.0.0.1, ::1 or 0.0.0.0, without a port", _parse_host, str)
LISTEN = SettingKind(
    "addresses such as kafka://0.0.0.0:9092, comma-separated and distinct; the scheme is any, text, kafka or http",
    _parse_listen,
    _show_listen,
    several=True,
)
HOSTS = SettingKind("comma-separated host names, * for any, or none", _parse_names, _show_names, several=True)
ORIGINS = SettingKind(
    "comma-separated origins such as https://app.example.com, * for any, or none",
    _parse_names,
    _show_names,
    several=True,
)
ADDRESS: SettingKind[str | None] = SettingKind(
    "an address such as postgresql://user@host/database, etcd://host:2379/name or s3://bucket, or none",
    _parse_address,
    lambda value: value or "none",
)
PASSWORD: SettingKind[str | None] = SettingKind(
    f"at least {PASSWORD_SIZE_MIN} printable characters, or none",
    _parse_password,
    lambda value: "none" if value is None else "...",
)
"""The only kind that `show` hides."""
CLUSTER_ID: SettingKind[str | None] = SettingKind(
    "the 22 characters of cluster_id in GET /broker, or none", _parse_cluster_id, lambda value: value or "none"
)
BACKUP: SettingKind[str | None] = SettingKind(
    "an address such as s3://bucket/path, gs://..., az://... or file:///directory, a directory, or none",
    _parse_backup,
    lambda value: value or "none",
)
SITE: SettingKind[str | None] = SettingKind(
    "an address such as https://registry:8081 or https://user:password@registry, or none",
    _parse_site,
    lambda value: value or "none",
)
ADVERTISE = SettingKind("an address such as broker.example.com:9092, or none", _parse_advertise, _show_advertise)
DIRECTORY = SettingKind("a directory", _parse_directory, str)
FILE: SettingKind[Path | None] = SettingKind("a file, or none", _parse_file, lambda value: str(value or "none"))
OPTIONAL_DIRECTORY = replace(FILE, allowed="a directory, or none")
SYNC = SettingKind("always, never, or an interval from 1ms to 1h such as 100ms", _parse_sync, str)
PRINCIPALS = SettingKind(
    "semicolon-separated names such as alice;CN=billing,O=Example, or none",
    _parse_principals,
    lambda names: ";".join(names) or "none",
    several=True,
    separator=";",
)
TABLE_GAPS = replace(PRINCIPALS, allowed="semicolon-separated values from the broker's log, or none")
BOOLEAN = SettingKind("true or false", _parse_boolean, lambda value: str(value).lower())
SWITCH = replace(BOOLEAN, switch=True)
RETENTION_TIME = limit(duration(0))
RETENTION_SIZE = limit(size(0))
SEGMENT_SIZE = size(_SEGMENT_SIZE_MIN)
SEGMENT_TIME = duration(1)
MESSAGE_SIZE = size(1, _MESSAGE_SIZE_LIMIT)
TIME_DIFFERENCE = _difference()
COMPACTION_AGE = duration(0)
COMPACTION_LAG = _difference(1)
RATIO = SettingKind("a number from 0 to 1", _parse_ratio, str)
TOPIC_PURPOSE = choice("auto", "messages", "outcomes")
KEY_HASH = choice("auto", "murmur2", "crc32", "fnv1a")
TIMESTAMP_TYPE = exact_choice("CreateTime", "LogAppendTime")
CLEANUP_POLICY = SettingKind(
    "delete, compact, both (compact,delete), or none", _parse_policies, lambda value: value or "none"
)
ENCODING = SettingKind(
    "auto, json, text, msgpack, binary, integer, float, avro:FILE, json:FILE or protobuf:FILE:MESSAGE",
    lambda text: str(PayloadEncoding.parse(text)),
    str,
)
