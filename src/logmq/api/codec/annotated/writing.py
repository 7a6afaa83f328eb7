"""Writes a value that its plan cannot vouch for: it is written, read as a worker would read it, and compared.

Most values come back intact from the first format. Only if the two differ do trials follow, which find the fields that
cannot be input, and try the other formats.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from logmq.api.codec.annotated.changes import Change, find_change, is_builtin, is_intact
from logmq.api.codec.annotated.libraries import Format, Library, Pydantic
from logmq.api.codec.annotated.plans import ANYTHING, TypePlan
from logmq.api.codec.annotated.reading import Reader
from logmq.api.codec.annotated.secrets import revealed_json
from logmq.api.codec.annotated.unset.marked_json import marked_json
from logmq.api.codec.annotated.unset.marking import Marking, as_inexact, with_inexact_marks
from logmq.api.codec.json_values import Decoder


class Encoding(NamedTuple):
    """The JSON of a value, and what would be different when it is decoded."""

    stored: bytes
    change: Change | None


class _ReadBack:
    """Decodes JSON texts. All attempts at one value share it, so that validators see each text once."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._outcomes: dict[bytes, tuple[Any, Exception | None]] = {}

    def __call__(self, stored: bytes, tree: Any = None) -> Any:
        if stored not in self._outcomes:
            try:
                self._outcomes[stored] = self._reader.read_back(stored, tree), None
            except Exception as failure:
                self._outcomes[stored] = None, failure
        value, error = self._outcomes[stored]
        if error is not None:
            raise error
        return value


type _Attempt = Callable[[Library, Format, object, _ReadBack], Encoding]


class Writer:
    """Writes the values of one annotation. Thread-safe."""

    def __init__(self, plan: TypePlan, libraries: list[Library], reader: Reader, *, reveals_secrets: bool) -> None:
        self._plan = plan
        self._reader = reader
        self._uses_pydantic = isinstance(libraries[-1], Pydantic)
        self._formats = [
            (library, _revealing(one) if reveals_secrets else one) for library in libraries for one in library.formats
        ]

    def encode(self, value: object) -> Encoding:
        """The best encoding of a value. Raises: whatever a validator raises."""
        decode = _ReadBack(self._reader)
        encoding = self._choose(value, decode)
        if encoding.change is None:
            return encoding
        # Only now, since another format might have avoided even the changes that are allowed.
        return encoding._replace(change=self._change(value, decode(encoding.stored), allows_usual=True))

    def _choose(self, value: object, decode: _ReadBack) -> Encoding:
        try:
            encoding = self._best(self._encode, value, decode)
        except Exception as error:
            failure = error
        else:
            return self._improved(encoding, value, decode)

        # Within the `except` block, an error that `decode` raises again would be cut out of the context of `failure`.
        for last_resort in (self._encode_without_own_defaults, self._encode_unvalidated):
            with suppress(Exception):
                return self._best(last_resort, value, decode)
        raise failure

    def _improved(self, encoding: Encoding, value: object, decode: _ReadBack) -> Encoding:
        """A model may have noticed that a default was input, or pydantic may have chosen another member of a union."""
        if encoding.change is not None and (encoding.change.is_hidden or self._uses_pydantic):
            with suppress(Exception):
                other = self._best(self._encode_without_own_defaults, value, decode)
                if other.change is None:
                    return other
        return encoding

    def _best(self, encode: _Attempt, value: object, decode: _ReadBack) -> Encoding:
        """The first encoding that changes nothing, or else the first.

        Raises: the first error of the last library, which is the one that knows all parts of the annotation.
        """
        errors: dict[Library, Exception] = {}
        inexact = []
        for library, one in self._formats:
            try:
                encoding = encode(library, one, value, decode)
            except Exception as error:
                errors.setdefault(library, error)
                continue
            if encoding.change is None:
                return encoding
            inexact.append(encoding)

        if not inexact:
            raise errors.popitem()[1]
        return inexact[0]

    # -- the attempts --------------------------------------------------------------------------------------------------

    def _encode(self, library: Library, one: Format, value: object, decode: _ReadBack) -> Encoding:
        valid = library.accepted(value)
        whole = one.whole(valid)
        with suppress(Exception):  # the checks below say what is wrong
            stored, is_ambiguous = self._read_back(one, valid, whole, decode)
            if is_intact(value, decode(stored)) and not is_ambiguous:
                return Encoding(stored, None)

        stored = _marked_by_trial(one, valid, whole, decode)
        library.refuse_loss(value, valid, stored, decode)
        return Encoding(stored, self._change(value, decode(stored)))

    def _read_back(self, one: Format, value: object, whole: bytes, decode: _ReadBack) -> tuple[bytes, bool]:
        """The JSON with its usual marks, and whether two fields may share one of them."""
        if not (self._plan.declares_models and _may_have_models(value, whole)):
            return whole, False
        marking = Marking(value, whole, one.only_set)
        stored = whole if marking.tree is None else marked_json(marking.tree)
        decode(stored, marking.tree)  # which saves parsing it
        return stored, marking.is_ambiguous

    def _encode_without_own_defaults(self, library: Library, one: Format, value: object, decode: _ReadBack) -> Encoding:
        """For a model that does not accept what its factories have made as input."""
        valid = library.accepted(value)
        stored = as_inexact(_marked_by_trial(one, valid, one.whole(valid), decode))
        library.refuse_loss(value, valid, stored, decode)
        return Encoding(stored, self._change(value, decode(stored)))

    def _encode_unvalidated(self, library: Library, one: Format, value: object, decode: _ReadBack) -> Encoding:
        """For a type whose validator takes only the stored form, not its own result, as `Json[list[int]]` does."""
        if isinstance(library, Pydantic):
            stored = _marked_by_trial(one, value, one.whole(value), decode)
            if type(value) is type(decode(stored)) and find_change(value, decode(stored), ANYTHING) is None:
                library.refuse_loss(value, value, stored, decode)
                return Encoding(stored, None)
        raise TypeError("the value does not come back as it is")

    def _change(self, value: object, arrived: object, *, allows_usual: bool = False) -> Change | None:
        try:
            return find_change(value, arrived, self._plan, allows_usual=allows_usual)
        except Exception:  # as for a private attribute that refers back to its model; the JSON itself is valid
            return Change("", "cannot be checked for changes")


def _marked_by_trial(one: Format, value: object, whole: bytes, decode: Decoder) -> bytes:
    if _may_have_models(value, whole):
        with suppress(Exception):  # a model's own serializer may need all fields; `find_change` reports the loss
            marking = Marking(value, whole, one.only_set)
            return whole if marking.tree is None else with_inexact_marks(marking, decode)
    return whole


def _may_have_models(value: object, whole: bytes) -> bool:
    return b"{" in whole and "pydantic" in sys.modules and not is_builtin(value)


def _revealing(one: Format) -> Format:
    """A copy of a format that writes secrets in place of their masks."""
    return one._replace(whole=partial(revealed_json, one.whole), only_set=partial(revealed_json, one.only_set))
