"""What one session may do. Every protocol asks before it looks anything up, so that nobody learns what exists.

`Access` itself allows everything, for brokers without authentication; `RuledAccess` follows the rules.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import NoReturn

from logmq.errors import (
    ClusterNotAuthorized,
    GroupNotAuthorized,
    NotAuthenticated,
    NotAuthorized,
    SubjectNotAuthorized,
    TopicNotAuthorized,
    TransactionalIdNotAuthorized,
)
from logmq.limits import ACCESS_KNOWN_MAX, TRANSACTIONAL_ID_SIZE_MAX
from logmq.model import BUNDLES_TOPIC_PREFIX
from logmq.security.access_rules import Authorizer
from logmq.wire.acl import CLUSTER_NAME, OPERATIONS, Operation, ResourceType, named, word_of
from logmq.wire.principals import ANONYMOUS, Principal

__all__ = ["ALL", "CLUSTER_NAME", "NOTHING", "Access", "Operation", "ResourceType", "RuledAccess"]


_ERRORS: Mapping[ResourceType, type[NotAuthorized]] = {
    ResourceType.TOPIC: TopicNotAuthorized,
    ResourceType.GROUP: GroupNotAuthorized,
    ResourceType.CLUSTER: ClusterNotAuthorized,
    ResourceType.TRANSACTIONAL_ID: TransactionalIdNotAuthorized,
    ResourceType.SUBJECT: SubjectNotAuthorized,
}


class Access:
    """Allows everything: the access of all sessions on a broker without authentication."""

    __slots__ = ()
    limited = False
    """Whether anything is denied to this session: checks made thousands of times a second look here first."""

    @property
    def version(self) -> int:
        """Changes whenever an answer of `may` could."""
        return 0

    def may(self, operation: Operation, type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Whether this session may do this now. The cluster needs no name."""
        return True

    def may_somewhere(self, operation: Operation, type: ResourceType) -> bool:
        """Whether `may` could be true for some name."""
        return True

    async def revoked(self, operation: Operation, type: ResourceType, name: str) -> None:
        """Wait until `may` is no longer true: for long-lived requests such as live streams."""
        await asyncio.get_running_loop().create_future()

    def end(self) -> None:
        """Deny everything from now on, because the session's login is no longer valid."""

    def require(self, operation: Operation, type: ResourceType, name: str = CLUSTER_NAME) -> None:
        """Check that this session may do an operation on a resource.

        Raises: NotAuthorized; NotAuthenticated: the session's login is no longer valid.
        """
        if not self.may(operation, type, name):
            self._refuse(operation, type, name)

    def _refuse(self, operation: Operation, type: ResourceType, name: str) -> NoReturn:
        raise NotImplementedError

    # -- what is asked often -----------------------------------------------------------------------------------------

    def may_create(self, topic: str) -> bool:
        """Whether it may create a topic of this name, by a right on the cluster or on the topic."""
        return self.may(Operation.CREATE, ResourceType.CLUSTER) or self.may(Operation.CREATE, ResourceType.TOPIC, topic)

    def require_create(self, topic: str) -> None:
        """Check that this session may create the topic. Raises: NotAuthorized."""
        if not self.may_create(topic):
            self._refuse(Operation.CREATE, ResourceType.TOPIC, topic)

    def require_alter(self, topic: str, *, adds_partitions: bool, changes_settings: bool) -> None:
        """A request that changes nothing needs the right for settings. Raises: NotAuthorized."""
        if adds_partitions:
            self.require(Operation.ALTER, ResourceType.TOPIC, topic)
        if changes_settings or not adds_partitions:
            self.require(Operation.ALTER_CONFIGS, ResourceType.TOPIC, topic)

    def visible(self, topics: Iterable[str]) -> list[str]:
        """The topics that this session may know about."""
        return self.visible_of(topics, lambda name: name)

    def visible_of[T](self, items: Iterable[T], topic_of: Callable[[T], str]) -> list[T]:
        """The items whose topics this session may know about."""
        may = self.may
        return [item for item in items if may(Operation.DESCRIBE, ResourceType.TOPIC, topic_of(item))]

    def visible_groups[T](self, items: Iterable[T], group_of: Callable[[T], str]) -> list[T]:
        """The items whose groups this session may know about: all of them if it may describe the cluster."""
        if self.may(Operation.DESCRIBE, ResourceType.CLUSTER):
            return list(items)
        return [item for item in items if self.may(Operation.DESCRIBE, ResourceType.GROUP, group_of(item))]

    def operations(self, type: ResourceType, name: str = CLUSTER_NAME) -> int:
        """The operations allowed on a resource, as a bit field of their numbers (KIP-430)."""
        return sum([1 << operation for operation in OPERATIONS[type] if self.may(operation, type, name)])


ALL = Access()


class NoAccess(Access):
    """Denies everything: the access of a client that must log in and has not yet."""

    __slots__ = ()
    limited = True

    def may(self, operation: Operation, type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """False: this session may do nothing."""
        return False

    def may_somewhere(self, operation: Operation, type: ResourceType) -> bool:
        """False: there is no resource on which this session may do anything."""
        return False

    async def revoked(self, operation: Operation, type: ResourceType, name: str) -> None:
        """Return at once, since the session has no right that it could lose."""

    def _refuse(self, operation: Operation, type: ResourceType, name: str) -> NoReturn:
        raise _ERRORS[type](str(ANONYMOUS), word_of(operation), named(type, name))


NOTHING = NoAccess()


class RuledAccess(Access):
    """What the rules allow a principal at an address.

    Decisions are cached until a rule changes, so that a connection's next request costs a dictionary lookup. Over HTTP
    each request has its own cache.
    """

    __slots__ = ("_address", "_authorizer", "_ended", "_known", "_principal", "_rules", "_version")
    limited = True

    def __init__(self, authorizer: Authorizer, principal: Principal, address: str) -> None:
        self._authorizer = authorizer
        self._principal = principal
        self._address = address
        self._ended = False
        self._known: dict[tuple[Operation, ResourceType, str], bool] = {}
        self._rules = authorizer.rules
        self._version = self._rules.version

    @property
    def version(self) -> int:
        """A number that changes whenever an answer of `may` could: the version of the rules, or -1 after `end`."""
        return -1 if self._ended else self._rules.version

    def may(self, operation: Operation, type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Whether the rules allow this session the operation now. Answers are remembered until the rules change."""
        if self._version == self._rules.version:
            allowed = self._known.get((operation, type, name))
            if allowed is not None:
                return allowed
        return self._look_up(operation, type, name)

    def _look_up(self, operation: Operation, type: ResourceType, name: str) -> bool:
        if self._version != self._rules.version or len(self._known) >= ACCESS_KNOWN_MAX:
            self._version = self._rules.version
            self._known.clear()
        allowed = not self._ended and self._authorizer.allows(self._principal, self._address, operation, type, name)
        if allowed and type is ResourceType.TOPIC and name.startswith(BUNDLES_TOPIC_PREFIX):
            # Bundles have the messages of another topic, whose rules a pattern such as `*` must not get around. So they
            # are only for those who could give themselves any right.
            allowed = self.may(Operation.ALTER, ResourceType.CLUSTER)
        if len(name) <= TRANSACTIONAL_ID_SIZE_MAX:  # nothing can have a longer name, but a request can ask for one
            self._known[operation, type, name] = allowed
        return allowed

    def may_somewhere(self, operation: Operation, type: ResourceType) -> bool:
        """Whether the rules could allow this session the operation on some resource of this type."""
        return not self._ended and self._authorizer.allows_somewhere(self._principal, self._address, operation, type)

    def end(self) -> None:
        """Deny everything from now on, since the login is no longer valid, and wake those who wait in `revoked`."""
        self._ended = True
        self._known.clear()
        self._authorizer.announce()

    async def revoked(self, operation: Operation, type: ResourceType, name: str) -> None:
        """Wait until the rules no longer allow the operation, or the login has ended.

        This is for long-lived requests.
        """
        while self.may(operation, type, name):
            await self._authorizer.changed()

    def _refuse(self, operation: Operation, type: ResourceType, name: str) -> NoReturn:
        if self._ended:
            raise NotAuthenticated(f"the login of {self._principal} is no longer valid")
        raise _ERRORS[type](str(self._principal), word_of(operation), named(type, name))
