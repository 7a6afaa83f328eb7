"""The nodes of an etcd: all calls go to one of them until it fails to answer, then to the next.

If calls were spread over all nodes, every third would fail while one of three nodes is frozen or cut off from the
others, and a lease would be lost. So each node has its own channel, and a node that failed is not used again until all
others have failed too, or it is the first to answer when all are asked.

gRPC hides its sockets, so the sign of a dead connection is a call that times out. If the node then answers on a new
channel (runtime/liveness.py), all channels are replaced. Calls on the old ones run on, so a wrong guess is cheap.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote

import grpc
from etcd3aio import (
    EtcdError,
    EtcdPermissionDeniedError,
    EtcdUnauthenticatedError,
)
from etcd3aio._protobuf import WatchCreateRequest, WatchRequest, WatchStub
from etcd3aio.auth import AuthService
from etcd3aio.kv import KVService, prefix_range_end
from etcd3aio.lease import LeaseService
from etcd3aio.maintenance import MaintenanceService

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.limits import MIB
from logmq.runtime.background import Tasks, shielded
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import SILENCE_S, Wait, Watchdog
from logmq.storage.cluster.services.etcd_space import FULL
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout, answered_within

_log = logger(__name__)


TIMEOUT_S = 2.0
"""Timeout for one call, except the renewal of a lease."""
_DEFAULT_PORT = 2379
_HOST = r"(?:\[[^\]/?#@,]+\]|[^\[\]/?#@,:]+)(?::\d+)?"
_ADDRESS = re.compile(
    rf"etcd://(?:(?P<login>[^/?#]*)@)?(?P<hosts>{_HOST}(?:,{_HOST})*)(?P<name>/[^?#]*|)(?:\?(?P<query>[^#]*))?"
)
"""The standard library cannot parse URLs with several hosts, some of which may be IPv6 addresses in brackets."""
_LOGIN = re.compile("//.*@")
_ANSWER_SIZE_MAX = 16 * MIB
"""Four times gRPC's default. One value has 1.5 MiB at most, unless etcd runs with another --max-request-bytes."""
_CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", _ANSWER_SIZE_MAX),
    ("grpc.use_local_subchannel_pool", 1),  # or a new channel would share the connection of the old one
    ("grpc.initial_reconnect_backoff_ms", 250),
    ("grpc.max_reconnect_backoff_ms", 500),  # two minutes by default: a restarted etcd would go unnoticed
    ("grpc.dns_min_time_between_resolutions_ms", 1000),  # 30 s by default, and a restarted pod has a new address
]
_RETIRED_S = 15.0
"""How long a replaced channel stays open. Closing it would cancel its calls, of which a watch is the longest."""
_SUSPECTED_S = 60.0
"""For how long a node is probed after a timeout. It may have been left for another one, and get no more calls."""
_TLS_ARGUMENTS = {"ca": "root_certificates", "cert": "certificate_chain", "key": "private_key"}
_ADVICE = {
    "database space exceeded": FULL,
    "authentication failed": "etcd refuses this user and password: check those in etcd://user:password@host",
    "user name is empty": "etcd asks for a user: write etcd://user:password@host:2379/name",
    "CERTIFICATE_VERIFY_FAILED": "etcd's certificate is not signed by ca, or is not valid for this host name",
    "TSI_DATA_CORRUPTED": "etcd rejected the client certificate: set cert and key to one that its CA has signed",
    "permission denied": "etcd's user may not read and write here: grant its role the keys that begin with /logmq/",
}
"""Advice for etcd's own error messages."""


class TooLarge(ServiceTimeout):
    """The answer has more bytes than gRPC accepts (`_ANSWER_SIZE_MAX`): ask for less at a time."""


@dataclass(frozen=True, slots=True)
class EtcdAddress:
    """The parts of `etcd://[user:password@]host[:port][,host...]/name[?ca=file&cert=file&key=file]`."""

    endpoints: list[str]
    name: str
    login: tuple[str, str] | None
    tls_files: Mapping[str, Path]
    """The certificates and the key, by the names of gRPC's arguments; empty without TLS."""

    @classmethod
    def parse(cls, url: str) -> EtcdAddress:
        """Parse an address. Raises: StartupError: it is invalid."""
        parts = _parse_address(url)
        user, _, password = (parts["login"] or "").partition(":")
        return cls(
            endpoints=endpoints_of(url),
            name=parts["name"].strip("/") or "logmq",
            login=None if parts["login"] is None else (unquote(user), unquote(password)),
            tls_files=_tls_files(parse_qs(parts["query"] or "")),
        )


def endpoints_of(url: str) -> list[str]:
    """The nodes in such an address, each as `host:port`. Raises: StartupError: it is invalid."""
    return [_with_port(host) for host in _parse_address(url)["hosts"].split(",")]


def _parse_address(url: str) -> re.Match[str]:
    parts = _ADDRESS.fullmatch(url)
    if parts is None:
        shown = _LOGIN.sub("//", url.partition("?")[0])  # without the password
        raise StartupError(f"{shown!r} is not the address of an etcd: write etcd://host:2379/name")
    return parts


def _with_port(host: str) -> str:
    """Add the default port if there is none. An IPv6 address is in brackets and contains colons itself."""
    return host if ":" in host.rpartition("]")[2] else f"{host}:{_DEFAULT_PORT}"


class EtcdNode:
    """One node's services."""

    def __init__(self, endpoint: str, tls: Mapping[str, bytes]) -> None:
        """`tls` has the contents of `EtcdAddress.tls_files`."""
        self.endpoint = endpoint
        self.tls = tls
        if not tls:
            self.channel = grpc.aio.insecure_channel(endpoint, options=_CHANNEL_OPTIONS)
        else:
            credentials = grpc.ssl_channel_credentials(**tls)
            self.channel = grpc.aio.secure_channel(endpoint, credentials, options=_CHANNEL_OPTIONS)
        self.kv = KVService(self.channel, max_attempts=1)
        self.lease = LeaseService(self.channel, max_attempts=1)
        self.maintenance = MaintenanceService(self.channel, max_attempts=1)
        self.auth = AuthService(self.channel, max_attempts=1)
        self._token: str | None = None

    def set_token(self, token: str | None) -> None:
        """Send this token with every call."""
        self.kv.set_token(token)
        self.lease.set_token(token)
        self.maintenance.set_token(token)
        self._token = token

    def watch(self, prefix: str) -> Any:
        """A gRPC stream of the changes to keys with this prefix; its first answer says that it has begun.

        The library's own watch keeps retrying the same node, and leaks a task at each failure.
        """
        create = WatchCreateRequest(key=prefix.encode(), range_end=prefix_range_end(prefix))
        stub: Any = WatchStub(self.channel)
        metadata = None if self._token is None else (("token", self._token),)
        return stub.Watch(iter([WatchRequest(create_request=create)]), metadata=metadata)


class Nodes:
    """All nodes, one of which is used at a time."""

    def __init__(self, address: EtcdAddress) -> None:
        """Prepare to call the nodes at this address. Raises: StartupError: a certificate cannot be read."""
        try:
            tls = _read_all(address.tls_files)
        except OSError as error:
            raise StartupError(f"a certificate for etcd cannot be read: {error}") from error
        self._address = address
        self._nodes = [EtcdNode(endpoint, tls) for endpoint in address.endpoints]
        self._asked = 0
        self._token: str | None = None
        self._logging_in: asyncio.Task[None] | None = None
        self._retiring = Tasks()
        self._watchdog = Watchdog(self._probe, lambda _: self._replace_all())
        self._silences: dict[EtcdNode, Wait] = {}
        """The wait for each node that has not answered since a call timed out."""
        self._watches: set[asyncio.Timeout] = set()

    async def ask[T](self, call: Callable[[EtcdNode], Awaitable[T]], number: int | None = None) -> T:
        """Make a call to the node of this number, or the one to use now. Raises: ServiceTimeout.

        If etcd refuses its token, the call was not carried out, and is repeated once with a new token.
        """
        token = self._token
        try:
            return await self._ask_once(call, number)
        except ServiceTimeout as error:
            if self._address.login is None or not _needs_login(error.__cause__, token):
                raise
        if token == self._token:  # else a concurrent call has replaced it
            self._logging_in = self._logging_in or asyncio.create_task(self._replace_token())
            await shielded(self._logging_in)
        return await self._ask_once(call, number)

    async def _ask_once[T](self, call: Callable[[EtcdNode], Awaitable[T]], number: int | None = None) -> T:
        """After most errors the next call goes to another node. Raises: ServiceTimeout."""
        number = self._asked if number is None else number
        node = self._nodes[number]
        try:
            answer = await call(node)
        except grpc.aio.UsageError as error:  # a background task that outlives `close`
            raise ServiceTimeout("the connection to etcd is closed") from error
        except (EtcdError, grpc.RpcError, TimeoutError) as error:
            if _is_timeout(error) and node is self._nodes[number]:
                self._note_silence(node)
            if not _is_refusal(error):
                self._leave(number)
                self._reload_certificates(number)
            raise _as_outcome_unknown(error) from error
        self._end_silence(node)
        return answer

    async def follow(self, watch: Callable[[EtcdNode], Awaitable[None]], duration_s: float) -> None:
        """Run a watch for so long, or until the channels are replaced. Raises: ServiceTimeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(duration_s) as scope:
                self._watches.add(scope)
                try:
                    await self.ask(watch)
                finally:
                    self._watches.remove(scope)

    def _note_silence(self, node: EtcdNode) -> None:
        """The probe is due at once, since a lease leaves no time to wait any longer."""
        if node not in self._silences:
            wait = Wait(node.endpoint, monotonic() - SILENCE_S, _SUSPECTED_S, lambda _: self._end_silence(node))
            self._silences[node] = wait
            self._watchdog.watch(wait)

    def _end_silence(self, node: EtcdNode) -> None:
        if (wait := self._silences.pop(node, None)) is not None:
            self._watchdog.forget(wait)

    async def _probe(self, endpoint: str) -> None:
        node = EtcdNode(endpoint, self._nodes[self._address.endpoints.index(endpoint)].tls)
        try:
            await node.kv.get("/logmq/")
        except (EtcdError, grpc.RpcError) as error:
            if not _is_refusal(error):
                raise
        finally:
            await node.channel.close()

    def _replace_all(self) -> None:
        for number, node in enumerate(self._nodes):
            self._replace(number, node.tls)
        for scope in self._watches:
            if not scope.expired():
                scope.reschedule(0)

    def _replace(self, number: int, tls: Mapping[str, bytes]) -> None:
        old = self._nodes[number]
        self._nodes[number] = EtcdNode(old.endpoint, tls)
        self._nodes[number].set_token(self._token)
        self._end_silence(old)
        self._retiring.start(_close_later(old))

    def _reload_certificates(self, number: int) -> None:
        """Give a node that has failed a new channel if the files have changed. A working connection needs none."""
        try:
            tls = _read_all(self._address.tls_files)
        except OSError:
            return  # they are being replaced; the next failure tries again
        old = self._nodes[number]
        if tls == old.tls or not all(tls.values()):
            return
        self._replace(number, tls)
        _log.info("loaded new certificates for etcd", extra={"endpoint": old.endpoint})

    def _leave(self, number: int) -> None:
        if number == self._asked:  # else a concurrent call has done so
            self._asked = (number + 1) % len(self._nodes)

    async def ask_all[T](self, ask: Callable[[EtcdNode], Awaitable[T]]) -> T:
        """Ask all nodes at once; returns the first answer, whose node is used from now on. Raises: ServiceTimeout."""

        async def ask_one(number: int) -> T:
            answer = await self.ask(ask, number)
            self._asked = number
            return answer

        asking = [asyncio.create_task(ask_one(number)) for number in range(len(self._nodes))]
        try:
            for first in asyncio.as_completed(asking):
                try:
                    return await first
                except ServiceTimeout as error:
                    last = error
            raise last
        finally:
            for task in asking:
                task.cancel()
            await asyncio.gather(*asking, return_exceptions=True)

    async def until_one_answers(self, ask: Callable[[], Awaitable[None]], timeout_s: float = 0.0) -> None:
        """Call `ask` until it succeeds, at most once for each node; then start over until `timeout_s` has passed.

        Raises: ServiceTimeout: no node has answered; ServiceRefused: retrying does not help.
        """

        async def ask_each() -> None:
            for _ in self._nodes[1:]:
                with suppress(ServiceTimeout):
                    return await ask()
            return await ask()

        await answered_within(timeout_s, ask_each)

    async def log_in(self) -> None:
        """Get a token, if the address has a user; it expires after some minutes. Raises: ServiceTimeout."""
        login = self._address.login
        if login is None:
            return

        async def authenticate(node: EtcdNode) -> str | None:
            try:
                return str((await node.auth.authenticate(*login, timeout=TIMEOUT_S)).token)
            except grpc.RpcError as error:
                if "authentication is not enabled" not in str(error):
                    raise
            return None  # brokers must have their passwords before etcd begins to ask for them

        self._set_token(await self._ask_once(authenticate))

    async def _replace_token(self) -> None:
        try:
            await self.log_in()
        except ServiceTimeout as error:  # the old token stays, and the next call that it is refused for tries again
            _log.warning("cannot log in to etcd", extra={"reason": str(error)})
        finally:
            self._logging_in = None

    def _set_token(self, token: str | None) -> None:
        self._token = token
        for node in self._nodes:
            node.set_token(token)

    async def close(self) -> None:
        """Close the connections."""
        await self._watchdog.close()
        await self._retiring.cancel()
        for node in self._nodes:
            await node.channel.close()


async def _close_later(node: EtcdNode) -> None:
    try:
        await asyncio.sleep(_RETIRED_S)
    finally:
        await node.channel.close()


def _needs_login(error: BaseException | None, token: str | None) -> bool:
    """Whether a new token helps a call that has failed with this one."""
    message = str(error)
    if token is None:
        # Authentication has just been enabled. etcd takes the name in a client's certificate for its user, if any.
        return "user name is empty" in message or "permission denied" in message
    users_have_changed = "revision of auth store is old" in message
    return isinstance(error, EtcdUnauthenticatedError) or "auth token" in message or users_have_changed


def _is_timeout(error: BaseException) -> bool:
    cause = error.__cause__ if isinstance(error, EtcdError) else error
    if isinstance(cause, grpc.aio.AioRpcError):
        return cause.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    return isinstance(error, TimeoutError)


def _is_refusal(error: BaseException) -> bool:
    """Whether every node would refuse the call in the same way."""
    if isinstance(error, EtcdPermissionDeniedError | EtcdUnauthenticatedError):
        return True
    refusals = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.NOT_FOUND)
    return isinstance(error, grpc.aio.AioRpcError) and error.code() in refusals


def _as_outcome_unknown(error: BaseException) -> ServiceTimeout:
    """The error as OutcomeUnknown, with etcd's own words and advice if there is any."""
    if isinstance(error, TimeoutError):
        return ServiceTimeout("etcd does not answer in time")
    cause = error.__cause__ if isinstance(error, EtcdError) else error
    if not isinstance(cause, grpc.aio.AioRpcError):
        return ServiceTimeout(f"etcd: {error}")
    message = cause.details() or cause.code().name
    if cause.code() is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in message:
        return TooLarge(f"etcd: {message}")
    advice = next((advice for known, advice in _ADVICE.items() if known in message), None)
    if advice is not None:
        return ServiceRefused(f"{advice} ({message})")
    is_away = cause.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
    return ServiceTimeout(f"etcd does not answer ({message})" if is_away else f"etcd: {message}")


def _tls_files(query: Mapping[str, Sequence[str]]) -> dict[str, Path]:
    if unknown := query.keys() - _TLS_ARGUMENTS.keys():
        raise StartupError(f"etcd's address takes ca, cert and key, not {', '.join(sorted(unknown))}")
    return {_TLS_ARGUMENTS[name]: Path(values[0]) for name, values in query.items()}


def _read_all(files: Mapping[str, Path]) -> dict[str, bytes]:
    return {name: path.read_bytes() for name, path in files.items()}
