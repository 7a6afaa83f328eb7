"""An HTTP client for the registry's address. It never contacts any other.

So there are neither redirects nor proxies. Each request has its own connection: schemas never change and are kept.
"""

import asyncio
import base64
import ssl
from http import HTTPStatus
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

import httpcore2

from logmq.limits import REGISTRY_TIME_MAX_S, SCHEMA_SIZE_MAX
from logmq.payloads.budget import UndecodablePayload

_BUSY = frozenset(
    {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT}
)


class RegistryUnreachable(UndecodablePayload):
    """The registry does not answer or refuses every request, so an immediate retry is useless."""


class NotThere(UndecodablePayload):
    """The site has no such document."""


class Site:
    """Sends GET requests to an address such as `https://user:password@registry:8081/path`."""

    def __init__(self, address: str, ca: Path | None = None) -> None:
        """`ca` is a file of CAs that verify the site's certificate instead of the system's."""
        parts = urlsplit(address)
        assert parts.hostname is not None, address
        self._scheme, self._host, self._port = parts.scheme, parts.hostname, parts.port
        self._ca = ca
        self._path = parts.path.rstrip("/")
        place = parts.netloc.rpartition("@")[2]
        self.name = f"{parts.scheme}://{place}{self._path}"
        """The address without a password."""
        self._headers: dict[bytes | str, bytes | str] = {
            "Host": place.encode(),
            "Accept": "application/json",
            "Accept-Encoding": "identity",
            "User-Agent": "logmq",
            "Connection": "close",
        }
        if parts.username is not None:
            login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            self._headers["Authorization"] = b"Basic " + base64.b64encode(login.encode())

    async def get(self, path: str) -> bytes:
        """The document at `path`. Raises: NotThere, RegistryUnreachable, UndecodablePayload."""
        try:
            async with asyncio.timeout(REGISTRY_TIME_MAX_S):
                return await self._fetch(path)
        except TimeoutError:
            raise RegistryUnreachable(f"{self.name} did not answer within {REGISTRY_TIME_MAX_S:g} seconds") from None
        except httpcore2.RemoteProtocolError as error:
            raise RegistryUnreachable(
                f"{self.name} does not speak HTTP, or closed the connection early: {error}"
            ) from None
        except (httpcore2.NetworkError, OSError) as error:
            raise RegistryUnreachable(f"{self.name} cannot be reached: {_first_cause(error)}") from None

    async def _fetch(self, path: str) -> bytes:
        context = None
        if self._scheme == "https":
            context = await asyncio.to_thread(ssl.create_default_context, cafile=self._ca)
        target = quote(self._path, safe="/%:@!$&'()*+,;=") + path
        url = httpcore2.URL(scheme=self._scheme, host=self._host.encode("idna"), port=self._port, target=target)
        async with (
            httpcore2.AsyncConnectionPool(context) as pool,
            pool.stream("GET", url, headers=self._headers) as answer,
        ):
            self._check(answer.status, path)
            body = bytearray()
            async for data in answer.aiter_stream():
                body += data
                if len(body) > SCHEMA_SIZE_MAX:
                    raise UndecodablePayload(f"the response of {self.name} has more than {SCHEMA_SIZE_MAX} bytes")
        return bytes(body)

    def _check(self, status: int, path: str) -> None:
        path = path.partition("?")[0]
        if status == HTTPStatus.NOT_FOUND:
            raise NotThere(f"{self.name} has no {path}")
        if status == HTTPStatus.UNAUTHORIZED:
            raise RegistryUnreachable(f"{self.name} refuses the user or password (status {status})")
        if status == HTTPStatus.FORBIDDEN:  # registries grant rights for each subject
            raise UndecodablePayload(f"{self.name} does not allow this user to read {path} (status {status})")
        if 300 <= status < 400:
            raise RegistryUnreachable(
                f"{self.name} redirects elsewhere, which is not followed: configure the final address"
            )
        if status != HTTPStatus.OK:
            raise (RegistryUnreachable if status in _BUSY else UndecodablePayload)(
                f"{self.name} answered with status {status}"
            )


def _first_cause(error: BaseException) -> str:
    """The system's own words, such as "Connection refused", which the libraries wrap in theirs."""
    while (cause := error.__cause__ or error.__context__) is not None and not isinstance(error, ssl.SSLError):
        error = cause.exceptions[0] if isinstance(cause, BaseExceptionGroup) else cause
    return getattr(error, "strerror", None) or str(error) or "it closed the connection"
