"""One access rule (an ACL): who may, or may not, do what to which resources, and from where.

    allow User:alice read topic:orders *             this topic, from every host
    deny  User:*     write topic:audit.* 10.0.0.7    every topic whose name begins with `audit.`, from one host
    allow User:root  all cluster *                   the cluster itself

Numbers and meaning are Kafka's: KIP-11, KIP-290 (prefixed names).
"""

from collections.abc import Mapping
from enum import IntEnum
from ipaddress import ip_address
from urllib.parse import quote, unquote

from msgspec import Struct
from msgspec.structs import force_setattr

from logmq.errors import InvalidRule, InvalidTopicName, shown
from logmq.limits import ACL_NAME_SIZE_MAX
from logmq.model import check_topic_name
from logmq.wire.addresses import plain_address
from logmq.wire.principals import Principal

WILDCARD = "*"
"""Matches every name, host or user."""

CLUSTER_NAME = "kafka-cluster"
"""The name that Kafka clients give to the only cluster."""

EVERYONE = Principal(WILDCARD)


class Operation(IntEnum):
    """Operations on resources, with Kafka's numbers (AclOperation). ALL occurs in rules only."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12


class ResourceType(IntEnum):
    """Types of resources, with Kafka's numbers (ResourceType)."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    SUBJECT = 100
    """A subject of the schema registry. Kafka has no such type, so its clients do not see these rules."""


class Permission(IntEnum):
    """Whether a rule allows or denies, with Kafka's numbers (AclPermissionType)."""

    DENY = 2
    ALLOW = 3


class Pattern(IntEnum):
    """How a rule's name is matched, with Kafka's numbers (PatternType)."""

    LITERAL = 3
    """Exactly this name; `*` matches every name."""
    PREFIXED = 4
    """Every name with this prefix."""


OPERATIONS: Mapping[ResourceType, frozenset[Operation]] = {
    ResourceType.TOPIC: frozenset(
        {
            Operation.READ, Operation.WRITE, Operation.CREATE, Operation.DELETE, Operation.ALTER, Operation.DESCRIBE,
            Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS,
        }
    ),
    ResourceType.GROUP: frozenset(
        {
            Operation.READ, Operation.DELETE, Operation.DESCRIBE,
            Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS,
        }
    ),
    ResourceType.CLUSTER: frozenset(
        {
            Operation.CREATE, Operation.ALTER, Operation.DESCRIBE, Operation.CLUSTER_ACTION,
            Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS, Operation.IDEMPOTENT_WRITE,
        }
    ),
    ResourceType.TRANSACTIONAL_ID: frozenset({Operation.WRITE, Operation.DESCRIBE}),
    ResourceType.SUBJECT: frozenset(
        {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.DESCRIBE, Operation.ALTER_CONFIGS}
    ),
}  # fmt: skip
"""The operations that each type of resource supports. Source: Kafka's AclEntry.supportedOperations."""


class Rule(Struct, frozen=True):
    """A valid rule. Raises: InvalidRule, from its construction."""

    permission: Permission
    principal: Principal
    operation: Operation
    type: ResourceType
    name: str
    pattern: Pattern = Pattern.LITERAL
    host: str = WILDCARD
    text: str = ""
    """The rule as five words, which `parse_rule` reads. It follows from the other fields, and is kept since lists of
    thousands of rules are sorted by it."""

    def __post_init__(self) -> None:
        _check_principal(self.principal)
        _check_name(self.type, self.name, self.pattern)
        if self.operation is not Operation.ALL and self.operation not in OPERATIONS[self.type]:
            allowed = ", ".join(["all", *sorted(word_of(each) for each in OPERATIONS[self.type])])
            raise InvalidRule(f"{word_of(self.operation)} does not apply to a {word_of(self.type)}: use {allowed}")
        if self.host != WILDCARD and not _is_address(self.host):
            raise InvalidRule(f"{shown(self.host)} is not a host address: use one such as 10.0.0.7, or * for all")
        force_setattr(self, "host", plain_address(self.host))  # 2001:DB8::7 would never match
        words = (word_of(self.permission), _quoted(str(self.principal)), word_of(self.operation), self.resource)
        force_setattr(self, "text", f"{' '.join(words)} {self.host}")

    def __str__(self) -> str:
        """The rule as text, which is its property `text`."""
        return self.text

    @property
    def resource(self) -> str:
        """The rule's resource as one word: `topic:orders`, `group:app-*`, `cluster`."""
        return named(self.type, self.name) + (WILDCARD if self.pattern is Pattern.PREFIXED else "")


def named(resource_type: ResourceType, name: str) -> str:
    """A resource as one word."""
    return "cluster" if resource_type is ResourceType.CLUSTER else f"{word_of(resource_type)}:{_quoted(name)}"


def word_of(member: IntEnum) -> str:
    """An operation, type or permission as users write it: `describe_configs`."""
    return member.name.lower()


def parse_rule(text: str) -> Rule:
    """Parse a rule of four words, or of five, the last of which is a host. Raises: InvalidRule."""
    words = text.split()
    if len(words) not in {4, 5}:
        raise InvalidRule(
            f"{shown(text)} is not a rule: write it like `allow User:alice read topic:orders`,"
            " optionally followed by a host address"
        )
    resource_type, name, pattern = parse_resource(words[3])
    return Rule(
        parse_permission(words[0]),
        Principal.parse(unquote(words[1])),
        parse_operation(words[2]),
        resource_type,
        name,
        pattern,
        words[4] if len(words) == 5 else WILDCARD,
    )


def parse_resource(word: str) -> tuple[ResourceType, str, Pattern]:
    """Parse what `Rule.resource` returns into type, name and pattern. Raises: InvalidRule."""
    kind, colon, quoted = word.partition(":")
    resource_type = parse_type(kind)
    if resource_type is ResourceType.CLUSTER and (not colon or quoted == CLUSTER_NAME):
        return resource_type, CLUSTER_NAME, Pattern.LITERAL
    if not colon or not quoted:
        raise InvalidRule(f"{shown(word)} lacks a name: write topic:orders, topic:logs.* or topic:*, or cluster alone")
    is_prefix = quoted.endswith(WILDCARD) and quoted != WILDCARD
    name = unquote(quoted.removesuffix(WILDCARD) if is_prefix else quoted)
    return resource_type, name, Pattern.PREFIXED if is_prefix else Pattern.LITERAL


def parse_permission(word: str) -> Permission:
    """The permission that a word names: allow or deny. Raises: InvalidRule."""
    return _member(Permission, word, "neither allow nor deny")


def parse_operation(word: str) -> Operation:
    """The operation that a word names. Raises: InvalidRule."""
    return _member(Operation, word, "not an operation")


def parse_type(word: str) -> ResourceType:
    """The type of resource that a word names. Raises: InvalidRule."""
    return _member(ResourceType, word, "not a resource type")


def parse_pattern(word: str) -> Pattern:
    """The type of pattern that a word names. Raises: InvalidRule."""
    return _member(Pattern, word, "not a pattern type")


def check_kind(principal: str) -> None:
    """Check that a principal in Kafka's notation is a user. Raises: InvalidRule."""
    if not principal.startswith("User:"):
        raise InvalidRule(f"{shown(principal)} is not a user: principals are written User:NAME")


def _member[M: IntEnum](kind: type[M], word: str, mistake: str) -> M:
    """The member that a word names, in any spelling: `describe_configs`, `DescribeConfigs`, `describe-configs`."""
    normalized = word.lower().replace("_", "").replace("-", "")
    for member in kind:
        if word_of(member).replace("_", "") == normalized:
            return member
    raise InvalidRule(f"{shown(word)} is {mistake}: use {', '.join(map(word_of, kind))}")


def _check_principal(principal: Principal) -> None:
    name = principal.name
    if not name or len(name) > ACL_NAME_SIZE_MAX or not name.isprintable():
        raise InvalidRule(f"{shown(name)} is not a user: use 1 to {ACL_NAME_SIZE_MAX} printable characters")
    if WILDCARD in name and principal != EVERYONE:
        raise InvalidRule(f"{shown(name)} is not a user: * matches all users and must stand alone")


def _check_name(resource_type: ResourceType, name: str, pattern: Pattern) -> None:
    if resource_type is ResourceType.CLUSTER:
        if name != CLUSTER_NAME or pattern is not Pattern.LITERAL:
            raise InvalidRule(f"the only cluster is {CLUSTER_NAME}, and its name is literal")
    elif not name or len(name) > ACL_NAME_SIZE_MAX:
        raise InvalidRule(f"the name of a {word_of(resource_type)} has 1 to {ACL_NAME_SIZE_MAX} characters")
    elif any("\ud800" <= letter <= "\udfff" for letter in name):
        raise InvalidRule(f"{shown(name)} is not valid UTF-8")
    elif WILDCARD in name and (name != WILDCARD or pattern is Pattern.PREFIXED):
        raise InvalidRule(
            f"{shown(name)} contains a star: use * alone to match all names, or a prefixed pattern"
            " without the star to match a prefix"
        )
    elif resource_type is ResourceType.TOPIC and name != WILDCARD and not _may_be_topic_name(name, pattern):
        raise InvalidRule(f"{shown(name)} is not a topic name: names are letters, digits, dots, underscores, hyphens")


def _may_be_topic_name(name: str, pattern: Pattern) -> bool:
    try:
        check_topic_name(name if pattern is Pattern.LITERAL else f"{name}x"[:ACL_NAME_SIZE_MAX])
    except InvalidTopicName:
        return False
    return True


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def _quoted(text: str) -> str:
    """A text as one word: spaces and percent signs are escaped as in URLs."""
    return "".join(
        [letter if letter.isprintable() and letter not in " %" else quote(letter, safe="") for letter in text]
    )
