"""Stores the values of one annotation as JSON, so that a task gets what a direct call would have given it."""

from contextlib import suppress
from functools import cached_property
from types import NoneType
from typing import Any

import msgspec

from logmq.api.codec.annotated.annotations import declares_secrets, may_have_secrets, with_lists, without_aliases
from logmq.api.codec.annotated.changes import Change
from logmq.api.codec.annotated.exact_types import exact_marks
from logmq.api.codec.annotated.fields import has_set
from logmq.api.codec.annotated.iterators import listed, replace_iterators
from logmq.api.codec.annotated.libraries import libraries_for
from logmq.api.codec.annotated.plans import TypePlan
from logmq.api.codec.annotated.reading import Reader
from logmq.api.codec.annotated.refusals import name_of
from logmq.api.codec.annotated.secrets import SECRET_IN_RESULT, reveals_secret, secret_paths
from logmq.api.codec.annotated.unset.marked_json import with_marks
from logmq.api.codec.annotated.writing import Writer
from logmq.api.codec.json_losses import is_equal
from logmq.wire.masking import JsonPath

_SAFE_INTEGERS = range(-(2**63), 2**63)
_TOO_MANY_DIGITS = b"0" * 4300
"""pydantic writes an integer of this length, but cannot read it."""
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")


class ValueType:
    """The type of a parameter or of a return value. Thread-safe.

    Whatever depends on the fields of classes is decided at the first use, since they may refer to classes that are
    defined after the task.
    """

    def __init__(self, kind: Any, *, stores_secrets: bool = False) -> None:
        """Unless it `stores_secrets`, it refuses them. Raises: TypeError: its values cannot be stored as JSON."""
        self.name = name_of(kind)
        self._stores_secrets = stores_secrets
        self._plan = TypePlan(kind)
        self.takes_iterable = self._plan.takes_iterable
        self._kind = with_lists(without_aliases(kind))
        self._simple_types = {one for one in (NoneType, bool, int, str) if self._kind in (one, Any)}
        self._libraries = libraries_for(self._kind, self.name, stores_secrets=stores_secrets)
        self._reader = Reader(self._kind, self._plan, self._libraries)
        self.decode = self._reader.decode
        self.dropped_field = self._reader.dropped_field

    @cached_property
    def _has_place_for_secrets(self) -> bool:
        return may_have_secrets(self._kind)

    @cached_property
    def may_have_secrets(self) -> bool:
        """Whether its values have to be searched for secrets."""
        return self._stores_secrets and self._has_place_for_secrets

    @cached_property
    def declares_secrets(self) -> bool:
        """Whether a task may get a secret even if the caller has passed none."""
        return self.may_have_secrets and declares_secrets(self._kind)

    @cached_property
    def _writer(self) -> Writer:
        return Writer(self._plan, self._libraries, self._reader, reveals_secrets=self.may_have_secrets)

    def listed(self, value: Any) -> object:
        """The items of a value if the annotation is `Iterable`, or else the value. Raises: what an iterator raises."""
        return listed(value) if self.takes_iterable else value

    def encode(self, value: Any) -> tuple[bytes, Change | None]:
        """The JSON of a value, and what would be different when it is decoded. Raises: whatever a validator raises."""
        if type(value) in self._simple_types and (type(value) is not int or value in _SAFE_INTEGERS):
            return msgspec.json.encode(value), None

        value = self.listed(value)
        if self._reader.is_lossless and (stored := self._encode_if_exact(value)) is not None:
            return stored, None

        if self._plan.may_have_iterators:
            value = replace_iterators(value, self._plan)
        encoding = self._writer.encode(value)
        _refuse_constants(encoding.stored)
        if not self._stores_secrets and self._has_place_for_secrets and reveals_secret(value, encoding.stored):
            raise ValueError(SECRET_IN_RESULT)
        return encoding.stored, encoding.change

    def _encode_if_exact(self, value: object) -> bytes | None:
        """The JSON of a value that has exactly the classes of its lossless plan; None for any other value."""
        if (marks := exact_marks(value, self._plan)) is None:
            return None

        library = self._libraries[0]
        try:
            whole = library.formats[0].whole(value)
            if self._plan.has_constraints:
                library.load(whole)
        except Exception:  # the writer says what is wrong, or finds that only an unset default is
            return None
        if len(whole) > len(_TOO_MANY_DIGITS) and _TOO_MANY_DIGITS in whole.translate(_DIGITS_AS_ZEROS):
            return None
        return with_marks(whole, marks)

    def as_received(self, sent: object, stored: bytes) -> object:
        """What a task gets for a value with this JSON; or that value itself, if chance has a part in what it gets.

        That is so for a set that arrives as a list, and for a dict that a model completes with its factories.
        """
        if type(sent) in self._simple_types:
            return sent
        received = self.decode(stored)
        with suppress(Exception):  # the user's classes may refuse to be compared
            if is_equal(sent, received) or (not has_set(sent) and is_equal(received, self.decode(stored))):
                return received
        return sent

    def secret_paths(self, sent: object, stored: bytes) -> list[JsonPath]:
        """Where the JSON of a value has secrets. That includes a plain string from which the task gets a secret."""
        paths = secret_paths(sent, stored) if self.may_have_secrets else []
        if self.declares_secrets:
            paths += secret_paths(self.decode(stored), stored)
        return list(dict.fromkeys(paths))


def _refuse_constants(stored: bytes) -> None:
    """With `ser_json_inf_nan="constants"`, pydantic writes and reads words that make a job's message invalid JSON."""
    if b"Infinity" in stored or b"NaN" in stored:
        try:
            msgspec.json.decode(stored, type=msgspec.Raw)
        except msgspec.DecodeError:
            raise ValueError('JSON has no Infinity or NaN; give the model ser_json_inf_nan="strings"') from None
