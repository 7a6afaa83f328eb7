"""Keeps which fields of a pydantic model were set, as `model_dump(exclude_unset=True)` needs it, and all their values.

pydantic validates its input, but not defaults. So a constant default is left out of the input, as in the caller's code,
and the value of a default factory is put in, so that the factory does not run again. Whatever was left out is compared
with what is stored, and put in if it differs. A stored value therefore arrives, or decoding fails. The exception is a
constant that was never valid input: it gives way to the reader's default. After a failure, so does a `None` that
no longer fits (outdated_nones.py).
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Set
from contextlib import suppress
from functools import partial
from itertools import repeat
from typing import Any

import msgspec

from logmq.api.arguments.json_losses import fields_of
from logmq.api.arguments.json_values import json_encoder
from logmq.api.task_queue.conversion.changes import is_exact_copy
from logmq.api.task_queue.conversion.fields import (
    Part,
    Place,
    by_name,
    has_factory,
    parts_of,
    without_root,
)
from logmq.api.task_queue.conversion.marked_json import (
    BRANCHES,
    Mark,
    Unset,
    decode_exactly,
    has_marks,
    marked_json,
    plain_json,
    tree_of,
    unset_in,
    with_only,
)

_REFUSALS = (ValueError, msgspec.ValidationError)
_MASKED_SECRET = b'"**********"'
_MISSING = object()

_encode = json_encoder(by_alias=True)


# -- encoding ----------------------------------------------------------------------------------------------------------


def with_marks(value: object, whole: bytes, only_set: bytes, decode: Callable[[bytes], Any]) -> bytes:
    """The JSON of a value, with a mark on each field that its JSON without the unset fields lacks."""
    if whole == only_set:
        return whole

    tree = _marked(decode_exactly(whole), decode_exactly(only_set))
    own_values = dict(_mark_own_values(tree, value))
    stored = marked_json(tree)
    while own_values and (inexact := _inexact(tree, own_values, stored, decode)):
        for unset in inexact:
            unset.mark = Mark.INEXACT
            del own_values[unset]
        stored = marked_json(tree)
    return stored


def as_inexact(stored: bytes) -> bytes:
    """The same JSON for a model that does not accept its own defaults as input. Decoding it runs their factories."""
    return stored.replace(bytes(Mark.OWN.value), bytes(Mark.INEXACT.value))


def _marked(whole: Any, only_set: Any) -> Any:
    if isinstance(whole, list) and isinstance(only_set, list) and len(whole) == len(only_set):
        return list(map(_marked, whole, only_set))
    if not (isinstance(whole, dict) and isinstance(only_set, dict)):
        return whole
    return {
        key: _marked(part, only_set[key]) if key in only_set else Unset(Mark.DEFAULT, part)
        for key, part in whole.items()
    }


def _mark_own_values(tree: Any, value: object) -> Iterator[tuple[Unset, object]]:
    """Mark the unset fields, and yield those that do not have a constant default, each with its value."""
    constants = {}
    for part in parts_of(value, tree):
        branch = tree[part.key]
        if not part.is_unset:
            if type(branch) in BRANCHES:
                yield from _mark_own_values(branch, part.value)
            continue

        unset = branch if isinstance(branch, Unset) else Unset(Mark.DEFAULT, branch)  # within another unset field
        tree[part.key] = unset
        if part.is_constant_default:
            constants[part.key] = unset
            continue
        unset.mark = Mark.OWN
        if not _is_read_as_written(part):
            tree[part.name] = tree.pop(part.key)
        yield unset, part.value
        yield from _mark_own_values(unset.tree, part.value)

    if constants:
        for key in constants.keys() & _invalid_keys(without_root(value), tree):
            constants[key].mark = Mark.INVALID


def _invalid_keys(model: Any, tree: dict[str, Any]) -> set[str]:
    """The keys that a model refuses in its own JSON. Objects do not count, as they may have valid fields to keep."""
    from pydantic import ValidationError  # noqa: PLC0415 - it is optional

    with suppress(Exception):  # the user's validators may raise anything
        try:
            model.__pydantic_validator__.validate_json(plain_json(tree), **by_name())
        except ValidationError as error:
            refused = {step for problem in error.errors() for step in problem["loc"][:1]}
            return {key for key, part in tree.items() if key in refused and not _has_object(part)}
    return set()


def _has_object(tree: Any) -> bool:
    if isinstance(tree, Unset):
        return _has_object(tree.tree)
    return any(map(_has_object, tree)) if isinstance(tree, list) else isinstance(tree, dict)


def _is_read_as_written(part: Part) -> bool:
    alias = part.field.validation_alias
    return part.key in (part.name, alias, *getattr(alias, "choices", ()))


def _inexact(tree: Any, own_values: dict[Unset, object], stored: bytes, decode: Callable[[bytes], Any]) -> list[Unset]:
    """Those of these fields that validation refuses or changes. The innermost are blamed first."""
    try:
        arrived = decode(stored)
    except Exception as error:  # the user's validators may raise anything
        keys = _refused_keys(error)
        found = {unset for key, unset in unset_in(tree) if unset in own_values and key in keys}
    else:
        pairs = [(unset, part.value) for unset, part in _marked_parts(tree, arrived) if unset in own_values]
        found = {unset for unset, value in pairs if not is_exact_copy(own_values[unset], value)}
    return [unset for unset in found if not any(inner in found for _, inner in unset_in(unset))]


def _refused_keys(error: BaseException | None) -> set[object]:
    """The steps of the paths in pydantic's error, which msgspec may have wrapped."""
    from pydantic import ValidationError  # noqa: PLC0415 - it is optional

    while error is not None and not isinstance(error, ValidationError):
        error = error.__cause__
    return set() if error is None else {step for problem in error.errors() for step in problem["loc"]}


# -- decoding ----------------------------------------------------------------------------------------------------------


def decode_marked(stored: bytes, place: Place, decode: Callable[[bytes], Any], encode: Callable[[Any], bytes]) -> Any:
    """Decode JSON so that the marked fields have their stored values, but do not count as set.

    Raises: whatever `decode` raises, also for a marked field that no longer fits.
    """
    return _Decoding(stored, place, decode, encode).value() if has_marks(stored) else decode(stored)


class _Decoding:
    """Decides which of the unset fields of one value are given to pydantic as input."""

    def __init__(
        self, stored: bytes, place: Place, decode: Callable[[bytes], Any], encode: Callable[[Any], bytes]
    ) -> None:
        self._tree = tree_of(stored)
        self._place = place
        self._decode = decode
        self._encode = encode
        self._allowed: set[Unset] = set()
        """All but those that their models have lost, and would refuse."""
        self._own: set[Unset] = set()
        self._unchecked: set[Unset] = set()
        """These have factories, but their sender has not checked that they can be input."""
        self._given: set[Unset] = set()
        self._classify(self._tree, place)

    def value(self) -> Any:
        first = value = self._first_value()
        replaced: set[Unset] = set()
        while differing := self._differing_in(value) - self._given - replaced:
            try:
                value = self._decode_with(self._given | differing)
            except _REFUSALS as error:
                invalid = differing & self._never_valid(value, _refused_keys(error))
                if not invalid:
                    raise
                replaced |= invalid

        if value is not first:
            _copy_fields_set(first, value)
        if self._given:
            self._unset_given(value)
        return value

    def _classify(self, tree: Any, place: Place) -> None:
        if isinstance(tree, Unset):
            self._allowed.add(tree)
            if tree.mark is Mark.OWN:
                self._own.add(tree)
            elif tree.mark is Mark.DEFAULT:
                _mark_within_default(tree.tree, place)
                if place.has_factory and _looks_exact(tree, place):
                    self._unchecked.add(tree)
            self._classify(tree.tree, place)
        elif isinstance(tree, list):
            for part in tree:
                self._classify(part, place)
        elif isinstance(tree, dict):
            for key, part in tree.items():
                if type(part) in BRANCHES and not (type(part) is Unset and place.forbids(key)):
                    self._classify(part, place.at(key))

    def _first_value(self) -> Any:
        if self._unchecked:
            with suppress(Exception):  # the user's validators may raise anything
                value = self._decode_with_at_least(self._own | self._unchecked)
                if self._unchecked.isdisjoint(self._differing_in(value)):  # or a validator has changed one
                    return value
        return self._decode_with_at_least(self._own)

    def _decode_with_at_least(self, needed: set[Unset]) -> Any:
        with suppress(*_REFUSALS):
            return self._decode_with(needed)
        # The tag of a union is needed even if it was not set. It is not null, as most invalid defaults are.
        with suppress(*_REFUSALS):
            return self._decode_with(needed | {unset for unset in self._allowed if unset.tree is not None})
        return self._decode_with(self._allowed)

    def _decode_with(self, given: set[Unset]) -> Any:
        value = self._decode(plain_json(with_only(self._tree, given.__contains__)))
        self._given = given
        return value

    def _never_valid(self, value: object, keys: set[object]) -> set[Unset]:
        """The constants under these keys that their sender's model would have refused too."""
        marked = {unset for key, unset in unset_in(self._tree) if key in keys and unset.mark is Mark.INVALID}
        parts = _marked_parts(self._tree, value)
        return marked | {unset for unset, part in parts if part.key in keys and _looks_invalid(unset, part)}

    def _differing_in(self, value: object) -> set[Unset]:
        """The unset fields for which a value does not have what is stored."""
        made = self._encode(value)
        if made == plain_json(self._tree):
            return set()
        return set(self._differing(self._tree, decode_exactly(made), self._place))

    def _differing(self, tree: Any, made: Any, place: Place) -> Iterator[Unset]:
        if isinstance(tree, Unset):
            is_lost = made is _MISSING and tree not in self._allowed
            if not is_lost and (made is _MISSING or _comparable(tree, place) != _comparable(made, place)):
                yield tree
            if tree in self._given:
                yield from self._differing(tree.tree, made, place)
        elif isinstance(tree, list):
            for part, item in _paired_items(tree, made, place):
                yield from self._differing(part, item, place)
        elif isinstance(tree, dict):
            fields = made if isinstance(made, dict) else {}
            for key, part in tree.items():
                inner = place.at(key)
                yield from self._differing(part, fields.get(key, fields.get(inner.alias, _MISSING)), inner)

    def _unset_given(self, value: object) -> None:
        for unset, part in _marked_parts(self._tree, value):
            part.model.model_fields_set.discard(part.name)
            if unset.mark is Mark.DEFAULT and unset in self._given:
                _unset_defaults(unset.tree, part.value)


def _mark_within_default(tree: Any, place: Place) -> None:
    """A default has no marks inside. Add them where its models would probably refuse the input."""
    if isinstance(tree, list):
        for part in tree:
            _mark_within_default(part, place)
    elif isinstance(tree, dict):
        for key, part in tree.items():
            if place.forbids(key) or (part is None and place.at(key).defaults_to_none):
                tree[key] = Unset(Mark.DEFAULT, part)
            else:
                _mark_within_default(part, place.at(key))


def _looks_exact(unset: Unset, place: Place) -> bool:
    """An application's factory that makes an empty collection usually makes a special one, such as a `defaultdict`."""
    return place.is_exact and unset.tree not in ({}, []) and _MASKED_SECRET not in plain_json(unset)


def _looks_invalid(unset: Unset, part: Part) -> bool:
    """Release 0.2.0 does not mark an invalid constant. The sign is that the reader has one of the same JSON type."""
    if unset.mark is not Mark.DEFAULT or not part.is_constant_default:
        return False
    own = decode_exactly(_encode(part.model))
    return part.key in _invalid_keys(part.model, own) and type(own[part.key]) is type(unset.tree)


def _comparable(tree: Any, place: Place) -> Hashable:
    """A form of a tree that ignores marks and the order of sets."""
    if isinstance(tree, Unset):
        return _comparable(tree.tree, place)
    if isinstance(tree, dict):
        return tuple((key, _comparable(part, place.at(key))) for key, part in tree.items())
    if isinstance(tree, list):
        items = [_comparable(part, place) for part in tree]
        return list, (frozenset(items) if place.has_sets else tuple(items))
    return plain_json(tree)


def _paired_items(tree: list[Any], made: Any, place: Place) -> Iterator[tuple[Any, Any]]:
    """Pair two arrays. If their order says nothing, a changed item is paired with the most similar one."""
    if not isinstance(made, list) or not made:
        return zip(tree, repeat(_MISSING))
    if len(made) == len(tree) and not place.has_sets:
        return zip(tree, made, strict=True)

    unchanged = {_comparable(item, place) for item in made}
    changed = [part for part in tree if any(unset_in(part)) and _comparable(part, place) not in unchanged]
    return ((part, max(made, key=partial(_common_count, part))) for part in changed)


def _common_count(tree: Any, made: Any) -> int:
    if not (isinstance(tree, dict) and isinstance(made, dict)):
        return 0
    return sum(plain_json(tree[key]) == plain_json(made[key]) for key in tree.keys() & made.keys())


def _marked_parts(tree: Any, value: object) -> Iterator[tuple[Unset, Part]]:
    """Each marked field of a tree, with that field of a model in the decoded value."""
    if isinstance(tree, list) and isinstance(items := without_root(value), Set) and any(unset_in(tree)):
        by_json = {_encode(item): item for item in items if hasattr(item, "model_fields_set")}
        value = [by_json.get(plain_json(branch)) for branch in tree]

    for part in parts_of(value, tree):
        branch = tree[part.key]
        if isinstance(branch, Unset):
            if part.model is not None:
                yield branch, part
            branch = branch.tree
        if type(branch) in BRANCHES and branch:
            yield from _marked_parts(branch, part.value)


def _unset_defaults(tree: Any, value: object) -> None:
    """Within a default there are no marks, so the fields of its models count as unset if they may have defaults."""
    for part in parts_of(value, tree):
        if part.model is not None and (has_factory(part.field) or part.is_constant_default):
            part.model.model_fields_set.discard(part.name)
        _unset_defaults(tree[part.key], part.value)


def _copy_fields_set(source: Any, target: Any) -> None:
    """Give each model in `target` the set fields of the model in the same place of `source`."""
    if type(source) is not type(target):
        return
    if hasattr(target, "model_fields_set"):
        target.model_fields_set.intersection_update(source.model_fields_set)

    if (fields := fields_of(source)) is not None:
        pairs = [(part, getattr(target, name, None)) for name, part in fields.items()]
    elif isinstance(source, Mapping):
        pairs = [(part, target.get(key)) for key, part in source.items()]
    elif isinstance(source, list | tuple):
        pairs = list(zip(source, target, strict=False))
    else:
        pairs = []
    for before, after in pairs:
        _copy_fields_set(before, after)
