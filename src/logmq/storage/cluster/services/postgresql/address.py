"""The URL of a database, as libpq defines it, with one more parameter: `schema`."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import cycle
from urllib.parse import unquote

import psycopg
from psycopg.conninfo import conninfo_to_dict

from logmq.errors import StartupError

_DEFAULT_SCHEMA = "logmq"
_DEFAULT_PORT = "5432"
_SCHEMA_NAME = re.compile(r"(?!pg_)[A-Za-z0-9_-]{1,63}")
_DRIVER = re.compile(r"^postgresql\+\w+")
"""As in SQLAlchemy's URLs."""
_FOR_OTHER_CLIENTS = frozenset({"connection_limit", "pgbouncer", "pool_timeout", "supa"})
"""Parameters that some providers add for Prisma or for themselves."""
_INVALID = (
    "the address of PostgreSQL is invalid: write postgresql://user:password@host:5432/database, and percent-encode"
    " special characters in the password, such as %40 for @, %2F for / and %3F for ?"
)
"""It quotes nothing: any part of a malformed address may belong to the password."""


@dataclass(frozen=True, slots=True)
class PostgresAddress:
    """The parts of `postgresql://[user[:password]@]host[:port][,host...]/database[?schema=name&sslmode=...]`."""

    endpoints: tuple[str, ...]
    """Each as `host:port`. The host of a Unix socket is its directory, or empty."""
    database: str
    schema: str
    options: Mapping[str, str] = field(repr=False)
    """For libpq, with the password."""

    @classmethod
    def parse(cls, url: str) -> PostgresAddress:
        """Parse an address. Raises: StartupError: it is invalid."""
        url, schema = _split_off_schema(_DRIVER.sub("postgresql", url))
        try:
            options = {name: str(value) for name, value in conninfo_to_dict(url).items()}
        except psycopg.Error, UnicodeError:
            raise StartupError(_INVALID) from None

        hosts = (options.get("host") or options.get("hostaddr") or os.environ.get("PGHOST", "")).split(",")
        ports = [port or _DEFAULT_PORT for port in options.get("port", os.environ.get("PGPORT", "")).split(",")]
        database = options.get("dbname", os.environ.get("PGDATABASE", ""))
        if any("@" in part for part in (*hosts, database)) or not all(port.isdigit() for port in ports):
            raise StartupError(_INVALID)

        if len(hosts) > 1:
            options.setdefault("target_session_attrs", "read-write")
            options.setdefault("connect_timeout", "2")  # the choice of a server waits this long for a dead host
        return cls(tuple(map(_endpoint, hosts, cycle(ports))), database, schema, options)

    def servers(self) -> list[PostgresAddress]:
        """An address for each of the endpoints."""
        servers = []
        for index, endpoint in enumerate(self.endpoints):
            options = dict(self.options)
            for name in ("host", "hostaddr", "port"):
                values = options.get(name, os.environ.get(f"PG{name.upper()}", "")).split(",")
                if len(values) == len(self.endpoints) > 1:
                    options[name] = values[index]
            servers.append(replace(self, endpoints=(endpoint,), options=options))
        return servers

    @property
    def shown(self) -> str:
        """The address for messages, without the login and libpq's parameters."""
        query = "" if self.schema == _DEFAULT_SCHEMA else f"?schema={self.schema}"
        return f"postgresql://{','.join(self.endpoints)}/{self.database}{query}"


def _endpoint(host: str, port: str) -> str:
    """The directory of a socket may have colons too, as Cloud SQL's `/cloudsql/project:region:instance`."""
    is_ipv6 = ":" in host and not host.startswith("/")
    return f"[{host}]:{port}" if is_ipv6 else f"{host}:{port}"


def _split_off_schema(url: str) -> tuple[str, str]:
    """The URL with only libpq's parameters, and the name of the schema. Raises: StartupError."""
    location, _, query = url.partition("?")
    known = {option.keyword.decode() for option in psycopg.pq.Conninfo.parse(b"")} | {"ssl"}
    schema = _DEFAULT_SCHEMA
    kept = []
    for parameter in filter(None, query.split("&")):
        name, _, value = parameter.partition("=")
        if name == "schema":
            schema = unquote(value)
        elif name in known:
            kept.append(parameter)
        elif name not in _FOR_OTHER_CLIENTS:
            may_be_secret = "@" in query or "password=" in query
            raise StartupError(_INVALID if may_be_secret else f"PostgreSQL's address has an unknown parameter: {name}")

    if not _SCHEMA_NAME.fullmatch(schema):
        raise StartupError("the name of the schema must have 1 to 63 letters, digits, _ or -, and not begin with pg_")
    return f"{location}?{'&'.join(kept)}", schema
