"""The catalog: a copy of the cluster's metadata in the object store, from which etcd can be rebuilt.

In the object store:

    catalog/<generation>/<number>       a `Catalog`, as JSON in gzip. Each is complete, and only the last one is kept
    catalog/<generation>/000000000000   the claim with which a recovery began this generation, see fencing.py
    catalog/question/<token>            asks whether brokers are running, see fencing.py
    catalog/backup/<number>             only in a backup: a `Catalog` with heads. Number 0 just marks the location

In etcd:

    catalog/latest   JSON: the name of the last catalog that a broker began to write, and the version of its metadata
    catalog/saved    a version of the metadata that is known to be in the object store

A generation is the time from one recovery to the next. Its name is `<number>-<identity of its etcd>-<random token>`.
Numbers have a fixed width, so that later names sort after earlier ones.

etcd assigns a catalog's name before it is written. So an etcd that does not know the last name is outdated.
"""

import asyncio
import json
import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

from logmq.limits import KIB, MIB
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import COUNTERS, ENTRIES, LANES, TOPICS, Head, MalformedObject, decode_head
from logmq.storage.cluster.services.services import KVStore, Objects, StoredValue

CATALOG = "catalog/"
QUESTIONS = "catalog/question/"
BACKUPS = "catalog/backup/"
LATEST = "catalog/latest"
SAVED = "catalog/saved"

_IN_GENERATION = re.compile(r"catalog/\d{6}-[0-9a-f]{16}-[0-9a-f]{8}/\d{12}")
_BACKUP = re.compile(r"catalog/backup/\d{12}")
_GZIP = 16 + zlib.MAX_WBITS
_TURN_SIZE = 256 * KIB
"""The bytes that are compressed before other tasks get their turn."""
_READ_SIZE = 32 * MIB


class Catalog(msgspec.Struct, frozen=True):
    """The metadata at one revision of etcd."""

    values: dict[str, str]
    """The topics, entries and counters (meta.py), by their keys."""
    location: str
    """The address of the object store. A catalog that is found elsewhere is part of a copy."""
    time_ms: int
    heads: dict[int, Head] | None = None
    """In a backup, the heads of the lanes at the same revision."""

    @property
    def time(self) -> str:
        """When it was made, for messages."""
        return datetime.fromtimestamp(self.time_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Latest(msgspec.Struct, frozen=True):
    """The value of the key `LATEST`."""

    name: str
    version: int

    def knows(self, name: str) -> bool:
        """Whether the etcd with this value has assigned the name."""
        return generation_of(name) == generation_of(self.name) and name <= self.name


@dataclass(frozen=True, slots=True)
class Listing:
    """The names below `CATALOG`, each kind in ascending order. Files of other tools are left out."""

    in_generations: list[str]
    """Claims and catalogs."""
    questions: list[str]
    backups: list[str]

    @property
    def newest(self) -> str | None:
        """The last claim or catalog."""
        return max(self.in_generations, default=None)

    @property
    def catalog(self) -> str | None:
        """The catalog from which a recovery would start."""
        return max(filter(number_of, self.backups or self.in_generations), default=None)

    def replaced(self) -> list[str]:
        """The catalogs before the last one, and the claims of earlier generations."""
        last = self.catalog
        if last is None or self.backups:
            return []
        return [name for name in self.in_generations if name < last and name != numbered(last, 0)]


async def list_catalogs(objects: Objects) -> Listing:
    """List the catalogs in an object store. Raises: ServiceTimeout."""
    names = sorted(await objects.names(CATALOG))
    return Listing(
        [name for name in names if _IN_GENERATION.fullmatch(name)],
        [name for name in names if name.startswith(QUESTIONS)],
        [name for name in names if _BACKUP.fullmatch(name)],
    )


# -- names -------------------------------------------------------------------------------------------------------------


def next_claim(newest: str | None, kv: KVStore) -> str:
    """The name with number 0 in a new generation, which belongs to this KV store and follows that of `newest`."""
    before = 0 if newest is None else int(generation_of(newest).split("-")[0])
    return f"{CATALOG}{before + 1:06d}-{kv.identity}-{uuid4().hex[:8]}/{0:012d}"


def generation_of(name: str) -> str:
    """The generation of a claim or a catalog."""
    return name.split("/")[1]


def belongs_to(name: str, kv: KVStore) -> bool:
    """Whether the generation of a claim or a catalog was begun with this very etcd, and not with another or a copy."""
    return generation_of(name).split("-")[1] == kv.identity


def number_of(name: str) -> int:
    """The number at the end of a name."""
    return int(name.rpartition("/")[2])


def numbered(name: str, number: int) -> str:
    """Replace the number at the end of an object's name."""
    return f"{name.rpartition('/')[0]}/{number:012d}"


def location_of(url: str | None) -> str:
    """The address of an object store without credentials and options."""
    return (url or "").partition("?")[0].rpartition("@")[2].rstrip("/")


# -- keys --------------------------------------------------------------------------------------------------------------


def decode_latest(stored: StoredValue | None) -> Latest | None:
    """Decode the pointer to the latest catalog; None if no broker has written one yet."""
    return None if stored is None else msgspec.json.decode(stored.value, type=Latest)


def metadata_in(stored: Mapping[str, StoredValue]) -> dict[str, str]:
    """The entries of the KV store that belong in a catalog."""
    return {key: one.value.decode() for key, one in stored.items() if key.startswith((TOPICS, ENTRIES, COUNTERS))}


def heads_in(stored: Mapping[str, StoredValue]) -> dict[int, Head]:
    """The heads among a cluster's keys, by lane."""
    return {
        int(key.removeprefix(LANES)): decode_head(one.value) for key, one in stored.items() if key.startswith(LANES)
    }


def version_of(values: Mapping[str, str]) -> int:
    """The version of the metadata, which increases with each change of a topic or an entry."""
    return int(json.loads(values.get(COUNTERS, "{}")).get("version", 0))


def next_log_id(values: Mapping[str, str]) -> int:
    """The lowest log id that the metadata has not assigned."""
    return int(json.loads(values.get(COUNTERS, "{}")).get("log_id", 1))


# -- objects -----------------------------------------------------------------------------------------------------------


async def encode_catalog(catalog: Catalog) -> bytes:
    """The contents of a catalog's object."""
    text = msgspec.json.encode(catalog)
    compressor = zlib.compressobj(level=1, wbits=_GZIP)
    parts = []
    for start in range(0, len(text), _TURN_SIZE):
        parts.append(compressor.compress(text[start : start + _TURN_SIZE]))
        await asyncio.sleep(0)
    return b"".join([*parts, compressor.flush()])


async def read_catalog(objects: Objects, name: str) -> Catalog:
    """Download and decode a catalog. Raises: MalformedObject, ObjectMissing, ServiceTimeout."""
    data = b"".join(await read_whole(objects, name))
    try:
        return msgspec.json.decode(zlib.decompress(data, _GZIP), type=Catalog)
    except (zlib.error, msgspec.DecodeError) as error:
        raise MalformedObject(f"{name} is damaged") from error


async def read_whole(objects: Objects, name: str) -> list[bytes]:
    """An object of unknown size, in parts. Raises: ObjectMissing, ServiceTimeout."""
    parts = [await objects.get(name, 0, _READ_SIZE)]
    while len(parts[-1]) == _READ_SIZE:
        parts.append(await objects.get(name, len(parts) * _READ_SIZE, _READ_SIZE))
    return parts
