"""Authorization: the access rules in memory, and the `Authorizer`, which applies them to all but superusers.

To find rules with `*` or a prefix, the requested name is looked up once as `*` and once for each length that the user's
prefixes have. A decision therefore takes some microseconds, however many rules there are.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from logmq.runtime.background import shielded
from logmq.wire.acl import EVERYONE, WILDCARD, Operation, Pattern, Permission, ResourceType, Rule
from logmq.wire.principals import Principal

_IMPLIED = {
    Operation.DESCRIBE: frozenset(
        {Operation.DESCRIBE, Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER}
    ),
    Operation.DESCRIBE_CONFIGS: frozenset({Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS}),
}
"""Other operations whose permission implies this one: reading a topic implies describing it. Denials imply nothing."""


class AccessRules:
    """All rules. `version` grows with every change."""

    def __init__(self, rules: Iterable[Rule] = ()) -> None:
        self.version = 0
        self._rules: dict[Rule, None] = {}
        self._of: dict[Principal, _Patterns] = {}
        self._everybodys = _Patterns()
        """The rules of all users, in one index."""
        self.change(rules, ())

    def __len__(self) -> int:
        return len(self._rules)

    def __iter__(self) -> Iterator[Rule]:
        return iter(self._rules)

    def __contains__(self, rule: object) -> bool:
        return rule in self._rules

    def change(self, added: Iterable[Rule], removed: Iterable[Rule]) -> None:
        """Add and remove rules. Adding an existing rule or removing a missing one does nothing."""
        for rule in added:
            if rule not in self._rules:
                self._rules[rule] = None
                self._of.setdefault(rule.principal, _Patterns()).add(rule)
                self._everybodys.add(rule)
        for rule in removed:
            if rule in self._rules:
                del self._rules[rule]
                self._of[rule.principal].remove(rule)
                self._everybodys.remove(rule)
                if not self._of[rule.principal]:
                    del self._of[rule.principal]
        self.version += 1

    def allows(
        self, principal: Principal, host: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> bool | None:
        """Whether the rules allow this; None if no rule, for any user, applies to the resource.

        One denying rule outweighs all that allow. Source: Kafka's StandardAuthorizer.
        """
        verdicts = {
            rule.permission
            for patterns in self._patterns_for(principal)
            for rule in patterns.about(resource_type, name)
            if rule.host in (WILDCARD, host) and _covers(rule, operation)
        }
        if verdicts:
            return Permission.DENY not in verdicts
        return False if any(self._everybodys.about(resource_type, name)) else None

    def allows_somewhere(
        self, principal: Principal, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Whether the rules allow this for some name, based on the names in the rules (KIP-679)."""
        denied: set[tuple[Pattern, str]] = set()
        allowed: set[tuple[Pattern, str]] = set()
        for patterns in self._patterns_for(principal):
            for rule in patterns.of_type(resource_type):
                if rule.host in (WILDCARD, host) and rule.operation in (Operation.ALL, operation):
                    (allowed if rule.permission is Permission.ALLOW else denied).add((rule.pattern, rule.name))
        if (Pattern.LITERAL, WILDCARD) in denied:
            return False
        return (Pattern.LITERAL, WILDCARD) in allowed or any(not _is_within(denied, each) for each in allowed)

    def _patterns_for(self, principal: Principal) -> list[_Patterns]:
        found = (self._of.get(principal), self._of.get(EVERYONE))
        return [patterns for patterns in found if patterns is not None]


def _covers(rule: Rule, operation: Operation) -> bool:
    if rule.operation in (Operation.ALL, operation):
        return True
    return rule.permission is Permission.ALLOW and rule.operation in _IMPLIED.get(operation, ())


def _is_within(denied: set[tuple[Pattern, str]], allowed: tuple[Pattern, str]) -> bool:
    """Whether denials cover everything that the rule allows."""
    _, name = allowed
    return allowed in denied or any((Pattern.PREFIXED, name[:size]) in denied for size in range(1, len(name) + 1))


class _Patterns:
    """Rules indexed by resource."""

    __slots__ = ("_by_name", "_sizes")

    def __init__(self) -> None:
        self._by_name: dict[tuple[ResourceType, Pattern, str], dict[Rule, None]] = {}
        self._sizes: dict[ResourceType, Counter[int]] = {}
        """Lengths of prefixes, and how many prefixes have each."""

    def __bool__(self) -> bool:
        return bool(self._by_name)

    def add(self, rule: Rule) -> None:
        key = (rule.type, rule.pattern, rule.name)
        if key not in self._by_name and rule.pattern is Pattern.PREFIXED:
            self._sizes.setdefault(rule.type, Counter())[len(rule.name)] += 1
        self._by_name.setdefault(key, {})[rule] = None

    def remove(self, rule: Rule) -> None:
        key = (rule.type, rule.pattern, rule.name)
        del self._by_name[key][rule]
        if self._by_name[key]:
            return
        del self._by_name[key]
        if rule.pattern is Pattern.PREFIXED:
            self._sizes[rule.type][len(rule.name)] -= 1
            self._sizes[rule.type] += Counter()  # drops lengths whose count is zero

    def about(self, resource_type: ResourceType, name: str) -> Iterator[Rule]:
        """The rules whose pattern matches the name."""
        yield from self._by_name.get((resource_type, Pattern.LITERAL, name), ())
        if name != WILDCARD:
            yield from self._by_name.get((resource_type, Pattern.LITERAL, WILDCARD), ())
        for size in self._sizes.get(resource_type, ()):
            if size <= len(name):
                yield from self._by_name.get((resource_type, Pattern.PREFIXED, name[:size]), ())

    def of_type(self, resource_type: ResourceType) -> Iterator[Rule]:
        """All rules for one type of resource."""
        for (kind, _, _), rules in self._by_name.items():
            if kind is resource_type:
                yield from rules


class Authorizer:
    """Decides what principals may do. Not thread-safe. Call `announce` after changing `rules`."""

    def __init__(
        self, rules: AccessRules, is_superuser: Callable[[Principal], bool], *, everyone_if_no_rule: bool = False
    ) -> None:
        """With `everyone_if_no_rule`, resources without any rule are open to all users."""
        self.rules = rules
        self._is_superuser = is_superuser
        self._everyone_if_no_rule = everyone_if_no_rule
        self._change: asyncio.Future[None] | None = None

    def allows(
        self, principal: Principal, address: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> bool:
        """Whether a principal at an address may do this to the resource of this name."""
        if self._is_superuser(principal):
            return True
        verdict = self.rules.allows(principal, address, operation, resource_type, name)
        return self._everyone_if_no_rule if verdict is None else verdict

    def allows_somewhere(
        self, principal: Principal, address: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Whether `allows` could be true for some name."""
        if self._everyone_if_no_rule or self._is_superuser(principal):
            return True
        return self.rules.allows_somewhere(principal, address, operation, resource_type)

    async def changed(self) -> None:
        """Wait for the next change of the rules."""
        if self._change is None:
            self._change = asyncio.get_running_loop().create_future()
        await shielded(self._change)  # shared with other waiters

    def announce(self) -> None:
        """Wake everyone waiting for a change of the rules."""
        change, self._change = self._change, None
        if change is not None:
            change.set_result(None)
