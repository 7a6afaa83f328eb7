"""Decodes the JSON of one annotation, also if its classes have changed since it was stored."""

from collections.abc import Set
from contextlib import suppress
from functools import cached_property
from typing import Any

import msgspec

from logmq.api.codec.annotated.fields import is_input_alias, parts_of
from logmq.api.codec.annotated.libraries import Library, Msgspec
from logmq.api.codec.annotated.plans import TypePlan
from logmq.api.codec.annotated.secrets import refuse_masks
from logmq.api.codec.annotated.unset.decoding import Decoding, restore_unset
from logmq.api.codec.annotated.unset.marked_json import has_marks, set_part, tree_of, without_marks
from logmq.api.codec.annotated.unset.outdated_nones import decode_without_outdated_nones
from logmq.api.codec.annotated.unset.places import Place
from logmq.api.codec.json_values import Decoder, Encoder


class Reader:
    """Reads the values of one annotation. Thread-safe."""

    def __init__(self, kind: Any, plan: TypePlan, libraries: list[Library]) -> None:
        self._kind = kind
        self._plan = plan
        self._libraries = libraries

    @cached_property
    def _place(self) -> Place:
        return Place([self._kind])

    @cached_property
    def is_lossless(self) -> bool:
        """Whether the plan is lossless, and msgspec alone converts the values."""
        return [type(library) for library in self._libraries] == [Msgspec] and self._plan.is_lossless

    def decode(self, stored: bytes) -> Any:
        """The value with this JSON. Raises: whatever a validator raises."""
        if not has_marks(stored) and len(self._libraries) == 1:
            return self._libraries[0].load(stored)

        value = decode_without_outdated_nones(stored, self._place, self._decode_as_stored)
        refuse_masks(value, stored)
        return value

    def read_back(self, stored: bytes, tree: Any = None) -> Any:
        """Decode for the sender's check, which may have the `tree` of the JSON already.

        It has none of the remedies for changed classes, which must not hide a loss.
        """
        return self._load(stored, tree, renames=False)

    def _decode_as_stored(self, stored: bytes) -> Any:
        if has_marks(stored) and self.is_lossless:
            # Nothing can tell that the defaults were input, and reading them is faster than letting pydantic copy them.
            with suppress(Exception):  # a default may be invalid as input
                value = self._libraries[0].load(stored)
                if restore_unset(value, stored):
                    return value
        return self._load(stored, None, renames=True)

    def _load(self, stored: bytes, tree: Any, *, renames: bool) -> Any:
        """Decode with the first library that can. Raises: the error of the last."""
        first, last = self._libraries[0], self._libraries[-1]
        if first is last or first.is_read_by_pydantic:  # then the last would only repeat the work of the first
            return self._load_with(first.load, self._encode_with_either, stored, tree, renames=renames)

        with suppress(Exception):
            value = self._load_with(first.load, first.formats[0].whole, stored, None, renames=renames)
            # For a missing field of a pydantic dataclass, msgspec uses the `Field` itself, which this refuses.
            first.formats[0].whole(value)
            return value
        return self._load_with(last.load, last.formats[0].whole, stored, tree, renames=renames)

    def _load_with(self, load: Decoder, encode: Encoder, stored: bytes, tree: Any, *, renames: bool) -> Any:
        if not has_marks(stored):
            return load(stored)
        return Decoding(stored, tree or tree_of(stored), self._place, load, encode, renames=renames).value()

    def _encode_with_either(self, value: object) -> bytes:
        with suppress(Exception):  # msgspec does not know every member of a union
            return self._libraries[0].formats[0].whole(value)
        return self._libraries[-1].formats[0].whole(value)

    def dropped_field(self, stored: bytes, value: object, ignored: Set[str] = frozenset()) -> str | None:
        """The path of a field that the sender has set in `stored`, and that the decoded `value` lacks.

        Fields with the `ignored` names do not count.
        """
        if self._kind is Any or b"{" not in stored:
            return None

        kept = []
        for library in self._libraries:
            for one in library.formats:
                with suppress(Exception):  # this format is not for this value
                    encoded = one.whole(value)
                    if encoded == stored or encoded == without_marks(stored):
                        return None
                    kept.append(msgspec.json.decode(encoded))
        return _find_dropped_field(set_part(stored), value, kept, ignored)


def _find_dropped_field(stored: Any, value: object, kept: list[Any], ignored: Set[str]) -> str | None:
    """The path of the first field in the plain JSON `stored` that is in none of the JSON values `kept`.

    A field that `value` has read does not count, even if its class does not write that field.
    """
    parts: list[tuple[Any, Any, list[Any]]] = []
    alike = [one for one in kept if type(one) is type(stored)]
    if isinstance(stored, dict) and alike:
        parts = [(name, part, [one[name] for one in alike if name in one]) for name, part in stored.items()]
    elif isinstance(stored, list) and (lists := [one for one in alike if len(one) == len(stored)]):
        parts = [(index, part, [one[index] for one in lists]) for index, part in enumerate(stored)]

    values = {part.key: part.value for part in parts_of(value, stored)} if parts else {}
    for key, part, kept_parts in parts:
        step = f".{key}" if isinstance(stored, dict) else f"[{key}]"
        if not (kept_parts or key in values or key in ignored or is_input_alias(value, key)):
            return step
        if (path := _find_dropped_field(part, values.get(key), kept_parts, ignored)) is not None:
            return step + path
    return None
