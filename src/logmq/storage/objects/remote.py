"""`Objects` in any store that obstore supports (`s3://`, `gs://`, `az://`), with the usual credentials."""

from __future__ import annotations

import os
from collections.abc import Iterable
from datetime import timedelta
from typing import TYPE_CHECKING

import obstore
from obstore.exceptions import BaseError
from obstore.store import ObjectStore, from_url

from logmq.errors import StartupError
from logmq.model import Octets
from logmq.storage.objects.contract import ObjectMissing, Objects, ServiceTimeout
from logmq.storage.objects.credentials import check, without_credentials
from logmq.storage.objects.errors import explain, is_missing_bucket, is_past_end

if TYPE_CHECKING:
    from obstore.store import RetryConfig

_TIMEOUT_S = 30.0
_RETRIES: RetryConfig = {"max_retries": 2, "retry_timeout": timedelta(seconds=_TIMEOUT_S)}
"""Only a few, as callers retry for as long as it takes."""


def open_remote(url: str) -> Objects:
    """The store at an address, to which nothing is sent yet. Raises: StartupError."""
    check(url, os.environ)
    try:
        store = from_url(
            without_credentials(url),
            client_options={"timeout": f"{_TIMEOUT_S:g}s", "allow_http": True},
            retry_config=_RETRIES,
        )
        return RemoteObjects(store)
    except (BaseError, ValueError) as error:
        raise StartupError(
            f"{url!r} is not the address of an object store: write s3://bucket/path, gs://..., az://... or"
            f" file:///directory ({error})"
        ) from error


class RemoteObjects:
    """A bucket, or a prefix in one."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store

    async def put(self, name: str, *parts: Octets) -> None:
        """See `Objects.put`."""
        try:
            await obstore.put_async(self._store, name, parts, use_multipart=False)
        except (BaseError, OSError) as error:
            raise ServiceTimeout(f"writing {name}: {explain(error)}") from error

    async def get(self, name: str, start: int, size: int) -> bytes:
        """See `Objects.get`."""
        try:
            return bytes(await obstore.get_range_async(self._store, name, start=start, length=size))
        except FileNotFoundError as error:
            if is_missing_bucket(error):
                raise ServiceTimeout(f"reading {name}: {explain(error)}") from error
            raise ObjectMissing(name) from error
        except (BaseError, OSError) as error:
            if is_past_end(error):
                return b""
            raise ServiceTimeout(f"reading {name}: {explain(error)}") from error

    async def names(self, prefix: str) -> list[str]:
        """See `Objects.names`."""
        found: list[str] = []
        try:
            async for page in obstore.list(self._store, prefix.rstrip("/")):
                found += [one["path"] for one in page]
        except (BaseError, OSError) as error:
            raise ServiceTimeout(f"listing {prefix}: {explain(error)}") from error
        return found

    async def delete(self, names: Iterable[str]) -> None:
        """See `Objects.delete`."""
        name_list = list(names)
        try:
            if name_list:
                await obstore.delete_async(self._store, name_list)
        except FileNotFoundError:
            return
        except (BaseError, OSError) as error:
            raise ServiceTimeout(f"deleting {len(name_list)} objects: {explain(error)}") from error
