"""Selects access rules for DescribeAcls, DeleteAcls, and `GET` and `DELETE /acls`. Source: KIP-290."""

from enum import IntEnum

from msgspec import Struct
from msgspec.structs import force_setattr

from logmq.errors import InvalidRule
from logmq.wire.acl import WILDCARD, Operation, Pattern, Permission, ResourceType, Rule
from logmq.wire.addresses import plain_address
from logmq.wire.principals import Principal


class NameMatch(IntEnum):
    """How a filter's name is compared, with Kafka's numbers (PatternType). A `Pattern` selects its own rules."""

    ANY = 1
    """Equal to the name in the rule."""
    MATCH = 2
    """Matched by the rule: selects all rules that apply to a resource of this name."""


class RuleFilter(Struct, frozen=True):
    """None matches everything."""

    type: ResourceType | None = None
    name: str | None = None
    pattern: Pattern | NameMatch = NameMatch.ANY
    principal: Principal | None = None
    host: str | None = None
    operation: Operation | None = None
    permission: Permission | None = None
    except_type: ResourceType | None = None
    """A type that is never selected."""

    def __post_init__(self) -> None:
        if self.host is not None:
            force_setattr(self, "host", plain_address(self.host))  # as rules do

    def matches(self, rule: Rule) -> bool:
        """Whether the filter selects this rule."""
        return (
            self.type in (None, rule.type)
            and self.except_type is not rule.type
            and self.principal in (None, rule.principal)
            and self.host in (None, rule.host)
            and self.operation in (None, rule.operation)
            and self.permission in (None, rule.permission)
            and (isinstance(self.pattern, NameMatch) or self.pattern is rule.pattern)
            and (self.name is None or self._matches_name(self.name, rule))
        )

    @property
    def only(self) -> Rule | None:
        """The one rule that the filter can select, if it leaves nothing open."""
        if self.type is None or self.name is None or self.principal is None or isinstance(self.pattern, NameMatch):
            return None
        if self.host is None or self.operation is None or self.permission is None:
            return None
        try:
            return Rule(self.permission, self.principal, self.operation, self.type, self.name, self.pattern, self.host)
        except InvalidRule:
            return None

    def _matches_name(self, name: str, rule: Rule) -> bool:
        if self.pattern is not NameMatch.MATCH:
            return name == rule.name
        if rule.pattern is Pattern.PREFIXED:
            return name.startswith(rule.name)
        return rule.name in (name, WILDCARD)


EVERY_RULE = RuleFilter()


def exactly(rule: Rule) -> RuleFilter:
    """The filter that selects only this rule."""
    return RuleFilter(rule.type, rule.name, rule.pattern, rule.principal, rule.host, rule.operation, rule.permission)
