"""Access rules as stored: entries of kind `acl` in `Meta`, keyed by the rule's text, and the table built from them."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from operator import attrgetter

from logmq.errors import InvalidRule, RulesNotEnforced, StartupError, TooManyRules, shown
from logmq.limits import ACL_CHANGES_AT_ONCE_MAX, ACL_COUNT_MAX
from logmq.runtime.turns import in_turns
from logmq.security.access_rules import Authorizer
from logmq.security.rule_filter import EVERY_RULE, RuleFilter
from logmq.storage.engine import RULE_KIND, Meta
from logmq.wire.acl import Rule, parse_rule

TURN_FILTER_COUNT = 1
"""Filters that are compared with all rules in one turn of the event loop, in up to 10 ms."""


class RuleStore:
    """The only way to change access rules. Empty before `reload`."""

    def __init__(
        self, meta: Meta, authorizer: Authorizer, refresh: Callable[[], Awaitable[None]], *, is_wanted: bool = True
    ) -> None:
        """`refresh` calls `reload` if another broker has changed anything. Without `is_wanted`, `add` refuses."""
        self._is_wanted = is_wanted
        self._refresh = refresh
        self._meta = meta
        self._authorizer = authorizer
        self._rules = authorizer.rules
        self._lock = asyncio.Lock()

    def __len__(self) -> int:
        return len(self._rules)

    def matching(self, selector: RuleFilter = EVERY_RULE) -> list[Rule]:
        """The rules that a filter selects, sorted by their texts."""
        only = selector.only
        if only is not None:
            return [only] if only in self._rules else []
        return sorted(filter(selector.matches, self._rules), key=attrgetter("text"))

    async def add(self, rules: Iterable[Rule]) -> list[Rule]:
        """Add rules; returns the new ones. Durability: they survive, and are in force, when this returns.

        Up to `ACL_CHANGES_AT_ONCE_MAX` are added together, more in steps.

        Raises: InvalidRule, RulesNotEnforced, TooManyRules, Unavailable, DiskFull.
        """
        if not self._is_wanted:
            raise RulesNotEnforced
        await self._refresh()
        async with self._lock:
            new = [rule for rule in dict.fromkeys(rules) if rule not in self._rules]
            for rule in new:
                self.check(rule)
            if len(self._rules) + len(new) > ACL_COUNT_MAX:
                raise TooManyRules(ACL_COUNT_MAX)
            for some in _in_steps(new):
                await self._meta.change_entries(RULE_KIND, {str(rule): "" for rule in some})
                self._apply(some, ())
            return new

    def check(self, rule: Rule) -> None:
        """Check that a rule may be added. A stored rule stays valid whatever its user's name. Raises: InvalidRule."""
        if rule.principal.has_stray_space and rule not in self._rules:
            raise InvalidRule(f"the user {shown(rule.principal.name)} begins or ends with a space: remove the space")

    async def remove(self, filters: Iterable[RuleFilter]) -> list[list[Rule]]:
        """Remove the rules that each filter selects; returns them by filter. Durability and steps: as `add`."""
        await self._refresh()
        async with self._lock:
            found = [self.matching(each) async for each in in_turns(filters, TURN_FILTER_COUNT)]
            for some in _in_steps(list(dict.fromkeys([rule for rules in found for rule in rules]))):
                await self._meta.change_entries(RULE_KIND, dict.fromkeys(map(str, some)))
                self._apply((), some)
            return found

    async def reload(self) -> None:
        """Load the stored rules, which another broker of the cluster may have changed.

        Raises: Unavailable. StartupError: a rule cannot be read; since it may deny something, none is loaded.
        """
        async with self._lock:
            try:
                kept = set(map(parse_rule, await self._meta.entries(RULE_KIND)))
            except InvalidRule as error:
                raise StartupError(f"an access rule cannot be read: {error}; use the LogMQ that wrote it") from None
            here = set(self._rules)
            if kept != here:
                self._apply(kept - here, here - kept)

    def _apply(self, added: Iterable[Rule], removed: Iterable[Rule]) -> None:
        self._rules.change(added, removed)
        self._authorizer.announce()


def _in_steps(rules: list[Rule]) -> Iterator[list[Rule]]:
    for start in range(0, len(rules), ACL_CHANGES_AT_ONCE_MAX):
        yield rules[start : start + ACL_CHANGES_AT_ONCE_MAX]
