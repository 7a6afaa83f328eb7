"""Decodes JSON with marks, so that the unset fields have their stored values, but do not count as set.

pydantic validates its input, but not defaults. So a constant default is left out of the input, as in the caller's code,
and the value of a default factory is put in, so that the factory does not run again. Whatever was left out is compared
with what is stored, and put in if it differs. A stored value therefore arrives, or decoding fails. The exception is a
constant that was never valid input: it gives way to the reader's default. After a failure, so does a `None` that
no longer fits (outdated_nones.py).
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import repeat
from typing import Any

import msgspec

from logmq.api.codec.annotated.fields import has_factory, is_constant_default, parts_of
from logmq.api.codec.annotated.unset.marked_fields import (
    encode_by_alias,
    invalid_keys,
    marked_fields,
    refused_keys,
)
from logmq.api.codec.annotated.unset.marked_json import (
    BRANCHES,
    Mark,
    Unset,
    decode_exactly,
    mark_count,
    plain_json,
    tree_of,
    unset_in,
    without_marks,
)
from logmq.api.codec.annotated.unset.places import Place
from logmq.api.codec.json_losses import fields_of
from logmq.api.codec.plans import SCALARS, FieldPlan

_MASKED_SECRET = b'"**********"'
_MISSING = object()
_OWN = Mark.OWN  # looking up a member of an enum is slow


def restore_unset(value: object, stored: bytes) -> bool:
    """Unset the marked fields of a value that was decoded from all of `stored`. False if a default is not the same."""
    fields = marked_fields(value, tree_of(stored))
    for unset, model, _, (name, _, info) in fields:
        part = model.__dict__[name]
        if unset.mark is not Mark.DEFAULT:
            if unset.mark is not Mark.OWN:
                return False
        elif part is not info.default:
            if not _is_plain_default(info, part):
                return False
            if type(part) not in (list, dict, set) and str(part) == str(info.default):
                model.__dict__[name] = info.default  # a task may test for a sentinel with `is`
        model.__pydantic_fields_set__.discard(name)
    return len(fields) == mark_count(stored)


def _is_plain_default(info: Any, value: object) -> bool:
    """Whether a value without parts can stand for a field's constant default."""
    if type(value) in SCALARS:
        return type(value) is type(info.default) and value == info.default
    return type(value) in (dict, list, tuple, set, frozenset) and not value and is_constant_default(info, value)


class Decoding:
    """Decodes JSON so that the marked fields have their stored values, but do not count as set.

    One validation is enough, unless the model has changed, changes an unset field, or needs one as the tag of a union.
    """

    def __init__(
        self,
        stored: bytes,
        tree: Any,
        place: Place,
        decode: Callable[[bytes], Any],
        encode: Callable[[Any], bytes],
        *,
        renames: bool,
    ) -> None:
        """`tree` is that of `stored`. It may get more marks.

        If it `renames`, a stored default also arrives if its key is one that the model only writes.
        """
        self._renames = renames
        self._stored = stored
        self._tree = tree
        self._place = place
        self._decode = decode
        self._encode = encode
        self._allowed: set[Unset] = set()
        """All but those that their models have lost, and would refuse."""
        self._own: set[Unset] = set()
        self._unchecked: set[Unset] = set()
        """These have factories, but their sender has not checked that they can be input."""
        self._given: set[Unset] = set()
        self._outdated: set[Unset] = set()
        """The reader's defaults for these have turned out to differ from what is stored."""
        self._usual_input = self._classify(tree, place)

    def value(self) -> Any:
        """The decoded value. Raises: whatever `decode` raises, also for a marked field that no longer fits."""
        first = value = self._first_value()
        replaced: set[Unset] = set()
        while differing := self._differing_in(value) - self._given - replaced:
            if self._renames:
                self._outdated |= differing
            try:
                value = self._decode_with(self._given | differing)
            except (ValueError, msgspec.ValidationError) as error:
                invalid = differing & self._never_valid(value, refused_keys(error))
                if not invalid:
                    raise
                replaced |= invalid

        if value is not first:
            _copy_fields_set(first, value)
        if self._given:
            self._unset_given(value)
        return value

    def _classify(self, tree: Any, place: Place) -> Any:
        """Sort the unset fields of an array or an object. Returns it with only those that have their own values."""
        if type(tree) is list:
            return [self._classify(part, place) if type(part) in BRANCHES else part for part in tree]

        given = {}
        constants = place.keys_without_factory
        for key, part in tree.items():
            if type(part) is not Unset:
                given[key] = self._classify(part, place.at(key)) if type(part) in BRANCHES else part
            elif key in constants and part.mark is not _OWN and not (part.tree and type(part.tree) in BRANCHES):
                self._allowed.add(part)  # a simple constant, as most are
            elif not place.forbids(key):
                content = self._classify_unset(part, place.at(key))
                if part.mark is _OWN:
                    given[key] = content
        return given

    def _classify_unset(self, unset: Unset, place: Place) -> Any:
        self._allowed.add(unset)
        if unset.mark is _OWN:
            self._own.add(unset)
        elif unset.mark is Mark.DEFAULT:
            _mark_within_default(unset.tree, place)
            if place.has_factory and _looks_exact(unset, place):
                self._unchecked.add(unset)
        return self._classify(unset.tree, place) if type(unset.tree) in (dict, list) else unset.tree

    def _first_value(self) -> Any:
        if self._unchecked:
            with suppress(Exception):  # the user's validators may raise anything
                value = self._decode_with_at_least(self._own | self._unchecked)
                if self._unchecked.isdisjoint(self._differing_in(value)):  # or a validator has changed one
                    return value
        return self._decode_with_at_least(self._own)

    def _decode_with_at_least(self, needed: set[Unset]) -> Any:
        with suppress(Exception):  # the user's validators and discriminators may raise anything
            return self._decode_with(needed)
        # The tag of a union is needed even if it was not set. It is not null, as most invalid defaults are.
        with suppress(Exception):
            return self._decode_with(needed | {unset for unset in self._allowed if unset.tree is not None})
        return self._decode_with(self._allowed)

    def _decode_with(self, given: set[Unset]) -> Any:
        tree = self._usual_input if given is self._own else self._input(self._tree, self._place, given)
        value = self._decode(msgspec.json.encode(tree))
        self._given = given
        return value

    def _input(self, tree: Any, place: Place, given: set[Unset], *, is_outdated: bool = False) -> Any:
        """A tree without marks, and with only the given unset fields.

        A default may be stored under a key that its model only writes. If the default is outdated, it is renamed.
        """
        if isinstance(tree, Unset):
            return self._input(tree.tree, place, given, is_outdated=tree in self._outdated and tree.mark is not _OWN)
        if isinstance(tree, list):
            return [self._input(part, place, given, is_outdated=is_outdated) for part in tree]
        if not isinstance(tree, dict):
            return tree

        fields = {}
        for key, part in tree.items():
            is_unset = isinstance(part, Unset)
            if is_unset and part not in given:
                continue
            content = self._input(part, place.at(key), given, is_outdated=is_outdated)
            needs_name = is_outdated or (is_unset and part in self._outdated)
            for name in place.input_keys(key) if needs_name else [key]:
                if name == key or name not in tree:
                    fields[name] = content
        return fields

    def _never_valid(self, value: object, keys: set[object]) -> set[Unset]:
        """The constants under these keys that their sender's model would have refused too."""
        marked = {unset for key, unset in unset_in(self._tree) if key in keys and unset.mark is Mark.INVALID}
        for unset, model, key, field in marked_fields(value, self._tree):
            if key in keys and _looks_invalid(unset, model, key, field):
                marked.add(unset)
        return marked

    def _differing_in(self, value: object) -> set[Unset]:
        """The unset fields for which a value does not have what is stored."""
        made = self._encode(value)
        if made == without_marks(self._stored):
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
        for unset, model, _, field in marked_fields(value, self._tree):
            model.__pydantic_fields_set__.discard(field.name)
            if unset in self._given and unset.mark is Mark.DEFAULT:
                _unset_defaults(unset.tree, getattr(model, field.name, None))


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


def _looks_invalid(unset: Unset, model: Any, key: str, field: FieldPlan) -> bool:
    """Release 0.2.0 does not mark an invalid constant. The sign is that the reader has one of the same JSON type."""
    if unset.mark is not Mark.DEFAULT or not is_constant_default(field.info, getattr(model, field.name, None)):
        return False
    own = decode_exactly(encode_by_alias(model))
    return key in invalid_keys(model, own) and type(own[key]) is type(unset.tree)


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


def _unset_defaults(tree: Any, value: object) -> None:
    """Within a default there are no marks, so the fields of its models count as unset if they may have defaults."""
    for part in parts_of(value, tree):
        if part.model is not None and (has_factory(part.field) or is_constant_default(part.field, part.value)):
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
