"""Knows the brokers: which to ask first, which leads a partition, and which coordinates a group or a transaction.

Each method makes one attempt. After a failure the next attempt goes to another broker. While a broker is silent,
another one is asked whether it still belongs to the cluster (watchdog.py).
"""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, replace
from math import inf
from typing import Any, NamedTuple

import msgspec

from logmq.api.kafka.link import KafkaLink, Links, decoded, discard_links
from logmq.api.kafka.requests import FIND_COORDINATOR, METADATA, Code, RequestType, check, refusal
from logmq.api.kafka.retry import Retry, full_attempt_s, is_transient
from logmq.api.kafka.watchdog import SUSPICION_S, BrokerWatchdog
from logmq.client.address import Address, tunnel_hint
from logmq.client.errors import CannotConnect, ConnectionLost, ProtocolViolation, ServerError
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.errors import LogMQError, UnknownTopic
from logmq.limits import FETCH_SESSION_PARTITIONS_MIN
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait
from logmq.wire.protocol import PROTOCOL
from logmq.wire.topic_versions import GET_TOPIC_VERSION, VersionRequest, VersionResponse

GROUP, TRANSACTION = 0, 1
"""The kinds of coordinator."""

_IDLE_HTTP_LINKS_MAX = 8
_NO_LEADER = 5
_VERSION_DECODER = msgspec.msgpack.Decoder(VersionResponse)
_EXPLANATION_S = 1.0
"""For how long an address that has answered HTTP is not asked again. If each failed connection were followed by such a
request, a router that takes turns could give all requests to the broker that serves, and all retries to a standby."""


class Layout(NamedTuple):
    """A topic's id, and the leader of each partition; None where there is none at the moment."""

    id: bytes
    leaders: Sequence[Address | None]
    epoch: int = 0
    """The leader epoch, which is the same for all partitions and changes when a single broker restarts."""

    def leader(self, topic: str, partition: int) -> Address:
        """The leader of a partition. Raises: RetriableError."""
        leader = self.leaders[partition] if partition < len(self.leaders) else None
        if leader is None:
            raise refusal(_NO_LEADER, f"partition {topic}/{partition}")
        return leader


class TopicVersion(NamedTuple):
    """If two of these are equal, the topic has not changed in between."""

    link: KafkaLink
    numbers: tuple[int, ...]

    @property
    def is_missing(self) -> bool:
        """Whether the topic does not exist, or is hidden from this user."""
        return not self.numbers


@dataclass(slots=True)
class ConnectTimeout:
    """For how long calls retry while no broker accepts a connection. All sessions of a client share one."""

    seconds: float = inf
    is_for_first_contact: bool = False
    """Whether it ends once a broker has answered."""


class ClusterClient:
    """One broker or several, first reached at `seeds`. All of them share the first seed's TLS options and login."""

    def __init__(self, seeds: Sequence[Address], timeout_s: float, connect: ConnectTimeout | None = None) -> None:
        self.timeout_s = timeout_s
        self.watchdog = BrokerWatchdog(self._waits_in_vain)
        self.links = Links(self.watchdog, disconnect_after_s=full_attempt_s(timeout_s))
        """For requests that the broker answers without waiting for new messages. All calls share these."""
        self.request_limit = 0
        """The size of the largest request, as the broker that was asked last has told it. Known before any write."""
        self._inquiries = Links(self.watchdog)
        """For asking about silent brokers, which must not wait behind other requests."""
        self._failed_inquiry_s: dict[Address, float] = {}
        self._seeds = seeds
        self._brokers: dict[int, Address] = {}
        self._current = seeds[0]
        self._idle_http: list[tuple[Address, HttpLink]] = []
        self._is_closed = False
        self._connect = connect or ConnectTimeout()
        self._refused_s: dict[Address, float] = {}
        """When a connection to each address last failed, since the last answer of any broker."""
        self._answered_http_s: dict[Address, float] = {}
        self.watchdog.add_sibling(self)

    def doubt(self) -> None:
        """Close the idle HTTP connections."""
        for _, link in self._idle_http:
            link.disconnect()

    def retry(self, action: str) -> Retry:
        """Attempts with the client's timeout."""
        return Retry(action, self.timeout_s, self._connect_limit_s)

    def _connect_limit_s(self, began_s: float) -> float:
        """The connect timeout, if every broker has been tried in vain since `began_s`."""
        is_unreachable = all(self._refused_s.get(address, -inf) >= began_s for address in self._known())
        return self._connect.seconds if is_unreachable else inf

    def _known(self) -> list[Address]:
        return list(dict.fromkeys([*self._seeds, *self._brokers.values()]))

    async def close(self) -> None:
        """Close all connections."""
        self._is_closed = True
        await self.watchdog.close()
        self.links.close()
        self._inquiries.close()
        while self._idle_http:
            await self._idle_http.pop()[1].close()

    def discard(self) -> None:
        """Close all connections, also those of feeds and workers, after the event loop has been closed."""
        discard_links(self.watchdog)
        for _, link in self._idle_http:
            link.discard()

    async def layout(self, topic: str, timeout_s: float, *, create: bool = False) -> Layout:
        """A topic's partitions. With `create`, the broker creates a missing one if it may. Raises: UnknownTopic."""
        asked, answer = await self.ask_any(METADATA, {"topics": [{"name": topic}], "create": create}, timeout_s)
        self._note_brokers(asked, answer)
        (found,) = answer.topics
        if found.code == Code.UNKNOWN_TOPIC_OR_PARTITION:
            raise ServerError("UNKNOWN_TOPIC", str(UnknownTopic(topic)))
        check(found.code, f"topic {topic!r}")
        partitions = sorted(found.partitions, key=lambda one: one.index)
        return Layout(found.id, [self._brokers.get(one.leader) for one in partitions], partitions[0].leader_epoch)

    async def version(
        self, topic: str | None, timeout_s: float, *, covers_messages: bool = False
    ) -> TopicVersion | None:
        """The version that a `VersionRequest` with these fields gets. None if the broker cannot tell."""
        request = msgspec.msgpack.encode(VersionRequest(topic, covers_messages))
        with self.any_broker() as address:
            link = await self.links.to(address, timeout_s)
            response = await link.exchange(GET_TOPIC_VERSION, PROTOCOL, request, timeout_s)

        numbers = decoded(_VERSION_DECODER, response, address).version
        return None if numbers is None else TopicVersion(link, numbers)

    async def find_brokers(self) -> None:
        """Look up the brokers unless they are known, so that there are others to turn to if one fails."""
        if not self._brokers:
            await self._look_up_brokers(SUSPICION_S)

    async def _look_up_brokers(self, timeout_s: float) -> None:
        self._note_brokers(*await self.ask_any(METADATA, {"topics": [], "create": False}, timeout_s))

    def _note_brokers(self, asked: Address, metadata: Any) -> None:
        """A single broker was reached at `asked`, whatever name it has for itself behind a port mapping."""
        listed = _listed(asked, metadata)
        self._brokers = dict.fromkeys(listed, asked) if len(listed) == 1 else listed

    async def _waits_in_vain(self, waits: Sequence[Wait]) -> dict[Wait, str]:
        """Ask the brokers in turn about silent ones, until one answers. Those that have failed at this come last."""
        silent = {wait.address for wait in waits}
        known = list(dict.fromkeys([*self._brokers.values(), *self._seeds]))
        if len({*known, *silent}) == 1:
            return {}
        topics = [{"name": name} for name in {wait.subject[0] for wait in waits if wait.subject}]
        failed_s = self._failed_inquiry_s = {one: self._failed_inquiry_s.get(one, -inf) for one in known}
        for asked in sorted(known, key=lambda one: (failed_s[one], one in silent)):
            try:
                metadata = await self._inquiries.ask(asked, METADATA, {"topics": topics, "create": False}, SUSPICION_S)
            except LogMQError:
                failed_s[asked] = monotonic()
                continue
            self._note_brokers(asked, metadata)
            if reasons := _reasons_to_give_up(waits, asked, metadata):
                self._current = asked
            return reasons
        return {}

    async def coordinator(self, kind: int, key: str, timeout_s: float) -> Address:
        """The broker that coordinates a group or a transactional id."""
        asked, found = await self.ask_any(FIND_COORDINATOR, {"key": key, "kind": kind}, timeout_s)
        check(found.code, f"group {key!r}" if kind == GROUP else "the transaction")
        if found.id not in self._brokers:  # it may be a single broker, whose own address cannot be reached
            await self._look_up_brokers(timeout_s)
        return self._brokers.get(found.id) or replace(asked, host=found.host, port=found.port)

    async def ask_any(self, api: RequestType, request: dict[str, Any], timeout_s: float) -> tuple[Address, Any]:
        """Send a request that every broker can answer; returns the broker and its response."""
        with self.any_broker() as address:
            link = None
            began_s = monotonic()
            try:
                link = await self.links.to(address, timeout_s)
                answer = await link.ask(api, request, timeout_s)
            except (ConnectionLost, ProtocolViolation) as error:
                if (link is None or not link.has_answered) and monotonic() < began_s + SUSPICION_S:
                    await self._explain_silence(address, error)
                raise

        if api is METADATA:
            self.request_limit = link.request_limit
        return address, answer

    async def _explain_silence(self, address: Address, failure: LogMQError) -> None:
        """Raise the reason why a broker ends connections at once. Kafka's protocol cannot tell it, but HTTP can."""
        if await self._answers_http(address) and address.router is None and isinstance(failure, ConnectionLost):
            # Not final: the broker may just have restarted.
            hint = "the port answers HTTP, so check that it also accepts Kafka's protocol"
            raise ConnectionLost(f"{failure}; {hint}; {tunnel_hint(address)}") from None

    async def _answers_http(self, address: Address) -> bool:
        """Whether a broker at this address answers an HTTP request, or has lately done so.

        Raises: ServerError: the broker refuses this client for good.
        """
        if monotonic() < self._answered_http_s.get(address, -inf) + _EXPLANATION_S:
            return True
        try:
            with suppress(CannotConnect, ConnectionLost, TimeoutError):
                async with (
                    asyncio.timeout(min(2.0, self.timeout_s / 4)),
                    HttpLink(address, self.timeout_s, self.watchdog) as link,
                ):
                    await link.ask("GET", "/topics?limit=1")
                    self._answered_http_s[address] = monotonic()
                    return True
        except RequestRefused as error:
            if error.code == "NOT_AUTHENTICATED":
                needed = "set LOGMQ_USER and LOGMQ_PASSWORD_FILE (or LOGMQ_PASSWORD), or pass user= and password="
                raise ServerError(error.code, f"the broker at {address} requires a login: {needed}") from None
            if not is_transient(error):
                raise ServerError(error.code, f"{address} refuses this client: {error.reason}") from None
        return False

    @asynccontextmanager
    async def http(self, timeout_s: float) -> AsyncIterator[HttpLink]:
        """An HTTP connection to any broker, for what Kafka's protocol has no request for."""
        with self.any_broker() as address:
            while self._idle_http and self._idle_http[-1][0] != address:
                await self._idle_http.pop()[1].close()
            link = self._idle_http.pop()[1] if self._idle_http else HttpLink(address, timeout_s, self.watchdog)
            link.answer_timeout_s = timeout_s
            try:
                yield link
            finally:
                if len(self._idle_http) < _IDLE_HTTP_LINKS_MAX and not self._is_closed:
                    self._idle_http.append((address, link))
                else:
                    await link.close()

    def current_link(self) -> KafkaLink | None:
        """The connection to the broker that `any_broker` would choose, if it is open. For any thread."""
        return self.links.open(self._current)

    @contextmanager
    def any_broker(self) -> Iterator[Address]:
        """The broker that answered last. If it fails, the next one takes its place."""
        address = self._current
        try:
            yield address
        except LogMQError as error:
            if isinstance(error, CannotConnect):
                self._refused_s[address] = asyncio.get_running_loop().time()
            else:
                self._reached()
            if is_transient(error) and self._current == address:
                members = list(self._brokers.values())
                has_answered = isinstance(error, ServerError) and address in members
                known = members if has_answered else self._known()  # a seed may have left the cluster
                self._current = known[(known.index(address) + 1) % len(known)] if address in known else known[0]
            raise
        self._reached()

    def _reached(self) -> None:
        self._refused_s.clear()
        if self._connect.is_for_first_contact:
            self._connect.seconds = inf


def _listed(asked: Address, metadata: Any) -> dict[int, Address]:
    return {one.id: replace(asked, host=one.host, port=one.port) for one in metadata.brokers}


def _reasons_to_give_up(waits: Sequence[Wait], asked: Address, metadata: Any) -> dict[Wait, str]:
    """The waits that are in vain according to the metadata of one broker.

    An address that is not listed may also be another name of a broker, or a load balancer. Giving it up costs one retry
    if the client goes on with a listed address. So only an answer from such an address counts.
    """
    listed = _listed(asked, metadata)
    if asked not in listed.values():
        return {}
    leaders: dict[object, Address | None] = {
        (topic.name, one.index): listed.get(one.leader) for topic in metadata.topics for one in topic.partitions
    }
    reasons = {}
    for wait in waits:
        if wait.address not in listed.values():
            reasons[wait] = "it does not answer, and the cluster does not list it"
        elif leaders.get(wait.subject) not in {None, wait.address}:
            reasons[wait] = "it does not answer, and another broker leads the partition now"
    return reasons


class LayoutWatch:
    """Looks up one topic repeatedly. The layout of a wide topic is sent again only if its version has changed."""

    def __init__(self, cluster: ClusterClient, topic: str) -> None:
        self._cluster = cluster
        self._topic = topic
        self._layout: Layout | None = None
        self._version: TopicVersion | None = None

    async def layout(self, timeout_s: float, *, create: bool = False) -> Layout:
        """The topic's partitions and their leaders. Returns the same object as before if nothing is known to differ.

        With `create`, the broker creates a missing topic if it may. Raises: UnknownTopic.
        """
        version = None
        if self._layout is not None and len(self._layout.leaders) >= FETCH_SESSION_PARTITIONS_MIN:
            version = await self._cluster.version(self._topic, timeout_s)
            if version is not None and version == self._version and not version.is_missing:
                return self._layout

        self._layout = await self._cluster.layout(self._topic, timeout_s, create=create)
        self._version = version
        return self._layout

    def doubt(self) -> None:
        """Ask for the whole layout next time."""
        self._version = None


class CoordinatorClient:
    """The broker that coordinates one group or transactional id, looked up again after each failure."""

    def __init__(self, cluster: ClusterClient, links: Links, kind: int, key: str) -> None:
        self._cluster = cluster
        self._links = links
        self._kind = kind
        self._key = key
        self._address: Address | None = None

    async def ask(self, api: RequestType, request: dict[str, Any], timeout_s: float) -> Any:
        """The coordinator's response. The caller reports an error code in it with `check`."""
        address = self._address = self._address or await self._cluster.coordinator(self._kind, self._key, timeout_s)
        try:
            return await self._links.ask(address, api, request, timeout_s)
        except LogMQError:
            self._address = None
            raise

    def check(self, code: int, reason: str = "") -> None:
        """Raise the error for a code in a response, unless it is 0."""
        if code:
            self._address = None
            raise refusal(code, f"group {self._key!r}" if self._kind == GROUP else "the transaction", reason)
