"""Which topics or groups the user has chosen."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase


@dataclass(frozen=True, slots=True)
class Selection:
    """Names, or patterns with `*`, `?` and `[...]`. Without `included`, everything is chosen that is not excluded."""

    included: Sequence[str] = ()
    excluded: Sequence[str] = ()

    @property
    def names(self) -> list[str]:
        """The included items that are no patterns."""
        return [one for one in self.included if not set(one) & set("*?[")]

    @property
    def is_only_names(self) -> bool:
        """Whether all that is chosen is in `names`."""
        return bool(self.included) and len(self.names) == len(self.included)

    def has(self, name: str) -> bool:
        """Whether this name is chosen."""
        return (not self.included or _matches(name, self.included)) and not self.excludes(name)

    def excludes(self, name: str) -> bool:
        """Whether the user has left this name out expressly."""
        return _matches(name, self.excluded)

    def unmatched(self, names: Collection[str]) -> list[str]:
        """The included patterns that match none of these names."""
        return [pattern for pattern in self.included if not any(_matches(name, [pattern]) for name in names)]


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(name == pattern or fnmatchcase(name, pattern) for pattern in patterns)
