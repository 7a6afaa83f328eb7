"""Opens the services that a cluster's addresses name. Each driver is an extra, and is imported only if it is used."""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from logmq.config.kinds import is_postgresql
from logmq.errors import StartupError
from logmq.storage.cluster.services.services import KVStore, ScannableObjects
from logmq.storage.objects.connecting import connect
from logmq.version import install_advice

if TYPE_CHECKING:
    from logmq.storage.cluster.services.etcd import EtcdKV
    from logmq.storage.cluster.services.postgresql.kv import PostgresKV
    from logmq.storage.cluster.services.postgresql.pool import KeptConnections

# ruff: noqa: PLC0415


async def connect_kv(
    url: str, *, creates: bool = True, seen_timeline: str | None = None, kept: KeptConnections[Any] | None = None
) -> EtcdKV | PostgresKV:
    """The KV store at `--cluster`. For the options, see `Database.connect`. Raises: StartupError."""
    if is_postgresql(url):
        _require("postgresql", "psycopg")
        from logmq.storage.cluster.services.postgresql.kv import PostgresKV

        return await PostgresKV.connect(url, creates=creates, seen_timeline=seen_timeline, kept=kept)

    if "=" in url.partition("://")[0]:  # not quoted, as it may have a password
        raise StartupError("--cluster takes a URL, not libpq's host=... form: write postgresql://user@host/database")

    require_etcd()
    from logmq.storage.cluster.services.etcd import EtcdKV

    return await EtcdKV.connect(url)


async def connect_objects(kv: KVStore, url: str | None, *, to_read: bool = False) -> ScannableObjects:
    """The objects at `--objects`; without one, those in the database of the KV store. Raises: StartupError."""
    if is_postgresql(url):
        raise StartupError("--objects cannot be a database: name that in --cluster, and leave --objects out")
    if url is not None:
        return await connect(url, to_read=to_read)

    from logmq.storage.cluster.services.postgresql.kv import PostgresKV
    from logmq.storage.cluster.services.postgresql.objects import PostgresObjects

    assert isinstance(kv, PostgresKV)
    return PostgresObjects(kv.database)


def endpoints_of(url: str) -> list[str]:
    """The servers at `--cluster`, each as `host:port`. Raises: StartupError: the address is invalid."""
    if is_postgresql(url):
        from logmq.storage.cluster.services.postgresql.address import PostgresAddress

        return list(PostgresAddress.parse(url).endpoints)

    from logmq.storage.cluster.services import etcd_nodes

    return etcd_nodes.endpoints_of(url)


def shown_address(url: str) -> str:
    """The address in `--cluster` without its password. Raises: StartupError: it is invalid."""
    if is_postgresql(url):
        from logmq.storage.cluster.services.postgresql.address import PostgresAddress

        return PostgresAddress.parse(url).shown
    return url.rpartition("@")[2]


def require_etcd() -> None:
    """Check that the packages for a cluster on etcd are installed. Raises: StartupError."""
    _require("cluster", "etcd3aio", "obstore")


def _require(extra: str, *packages: str) -> None:
    for package in packages:
        if find_spec(package) is None:
            raise StartupError(f"a cluster needs more packages ({package}): {install_advice(extra)}")
