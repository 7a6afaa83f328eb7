"""Whether a reader's JSON Schema accepts every value that a writer's does.

That cannot be decided in general. This looks for a proof, keyword by keyword, and reports where it finds none. The
writer is always a tuple of nodes that a value matches all of. Its alternatives are taken one at a time.
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from logmq.schemas.json_schema.keywords import KeywordCheck, kinds_of, named, values_of
from logmq.schemas.json_schema.nodes import Node, node_of_value, parts_of
from logmq.schemas.limits import PROBLEMS_MAX
from logmq.schemas.values import Problem

type _Nodes = tuple[Node, Node]
type _Pair = tuple[frozenset[Node], frozenset[Node]]


def problems(reader: Node, writer: Node) -> list[Problem]:
    """Why the reader may refuse a value that the writer accepts. Places are paths in that value, such as `$.a[]`."""
    return [each._replace(place=f"${each.place}") for each in _Comparison().problems(reader, [writer])]


class _Comparison:
    def __init__(self) -> None:
        self._refused: dict[_Pair, list[Problem]] = {}
        self._accepted: dict[_Pair, None] = {}
        """Includes the pairs that are being compared, which is what ends a recursion."""
        self._same: dict[_Nodes, bool] = {}
        self._alternatives: dict[Node, list[tuple[Node, frozenset[str], set[Hashable]]]] = {}

    def problems(self, reader: Node, writer: Iterable[Node]) -> list[Problem]:
        """The problems of one reader, with places that are relative to it."""
        read, written = parts_of([reader]), parts_of(writer)
        pair = (frozenset(read), frozenset(written))
        if pair in self._refused or pair in self._accepted:
            return self._refused.get(pair, [])
        earlier_count = len(self._accepted)
        self._accepted[pair] = None
        found = list(dict.fromkeys(islice(self._problems(read, written), PROBLEMS_MAX)))
        if found:
            self._refused[pair] = found
            while len(self._accepted) > earlier_count:  # these may have relied on this pair
                self._accepted.popitem()
        return found

    def is_same(self, first: Any, second: Any) -> bool:
        """Whether two nodes, or two values of a keyword, are equal at every depth."""
        pending: list[tuple[Any, Any, _Nodes | None]] = [(first, second, None)]
        owners: dict[_Nodes, _Nodes | None] = {}  # the pairs that are assumed to be equal, and what led to each
        while pending:
            a, b, owner = pending.pop()
            if isinstance(a, Node) and isinstance(b, Node) and self._same.get((a, b), True):
                if (a, b) not in owners and (a, b) not in self._same:
                    owners[a, b] = owner
                    pending.append((a.keywords, b.keywords, (a, b)))
            elif isinstance(a, dict) and isinstance(b, dict) and a.keys() == b.keys():
                pending.extend((a[key], b[key], owner) for key in a)
            elif isinstance(a, list) and isinstance(b, list) and len(a) == len(b):
                pending.extend((*pair, owner) for pair in zip(a, b, strict=True))
            elif a != b:
                while owner is not None:
                    self._same[owner], owner = False, owners[owner]
                return False
        self._same |= dict.fromkeys(owners, True)
        return True

    def _problems(self, reader: tuple[Node, ...], writer: tuple[Node, ...]) -> Iterator[Problem]:
        changed = [part for part in reader if not any(self.is_same(part, other) for other in writer)]
        if not changed or not kinds_of(writer):
            return
        if (cases := _cases(writer)) is not None:
            for case in cases:
                for part in changed:
                    yield from self.problems(part, case)
            return
        for part in changed:
            if "anyOf" in part.keywords:
                yield from self._of_alternatives(part, writer)
            else:
                yield from KeywordCheck(part, writer, self).problems()

    def _of_alternatives(self, reader: Node, writer: tuple[Node, ...]) -> Iterator[Problem]:
        kinds = kinds_of(writer, infer=True)
        candidates = self._candidates(reader, kinds, _traits(writer))
        if any(not self.problems(each, writer) for each in candidates):
            return
        if len(kinds) > 1:
            for kind in sorted(kinds):
                yield from self.problems(reader, [*writer, Node({"type": frozenset({kind})})])
            return
        if len(candidates) != 1:
            yield Problem(
                "SUM_TYPE_NARROWED", "", f"none of the reader's alternatives accepts the writer's {named(kinds)}"
            )
        if candidates:
            yield from self.problems(candidates[0], writer)

    def _candidates(self, reader: Node, kinds: frozenset[str], traits: set[Hashable]) -> list[Node]:
        """The alternatives that accept some of these kinds. The most similar is first, and usually fits."""
        if reader not in self._alternatives:
            parts = {each: parts_of([each]) for each in reader.keywords["anyOf"]}
            self._alternatives[reader] = [(each, kinds_of(parts[each]), _traits(parts[each])) for each in parts]
        distances = {
            node: len(traits ^ its) for node, its_kinds, its in self._alternatives[reader] if kinds & its_kinds
        }
        return sorted(distances, key=distances.__getitem__)


def _cases(writer: tuple[Node, ...]) -> Iterator[list[Node]] | None:
    """The writer once with each of its alternatives, or with each of its values; None if it has only one case."""
    for part in writer:
        if "anyOf" in part.keywords:
            others = [each for each in writer if each is not part]
            return ([*others, alternative] for alternative in part.keywords["anyOf"])
    if (values := values_of(writer)) is None or any(part.is_value for part in writer):
        return None
    return ([*writer, node_of_value(value)] for value in values)


def _traits(parts: Sequence[Node]) -> set[Hashable]:
    """What usually tells alternatives apart: their values, and the names and values of their properties."""
    found: set[Hashable] = {key for part in parts for key in part.keywords.get("enum", ())}
    for part in parts:
        for name, node in part.keywords.get("properties", {}).items():
            found.add((name, frozenset(key for each in parts_of([node]) for key in each.keywords.get("enum", ()))))
    return found
