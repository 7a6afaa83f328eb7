"""Compares a value with what is read back from its JSON, and finds the information that was lost on the way.

A change of form is no loss: a `datetime` may come back as text, a tuple as a list, or a dataclass as a dict.
But in the events of topics, decimals and bytes must not come back as text, which readers would take for the value.
"""

import reprlib
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite
from types import NoneType
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from logmq.api.codec.plans import SCALARS, generic_origin, plan_of
from logmq.values.arguments import native

_UNSEEN = object()
"""Stands for a field that is stored under another name, or in an array. It can only be judged by itself."""
_MAPPINGS = (dict, Mapping)  # the first test is much faster
_COLLECTIONS = (list, tuple, set, frozenset, deque)
_WHOLE_AS_TEXT = frozenset({UUID, Decimal, bytes, date, datetime, time, timedelta})
"""The text of these classes has all of their information, while that of their subclasses may lack some."""
_MISLEADING_AS_TEXT = (Decimal, bytes, bytearray, memoryview)
"""The text of these classes works in place of their values, with wrong results: `"19" * 3` is `"191919"`."""
_ALWAYS_WHOLE = (_WHOLE_AS_TEXT | {str, int, bool, NoneType}).difference(_MISLEADING_AS_TEXT)

_short = reprlib.Repr()
_short.maxstring = _short.maxother = 80

type _Pairs = list[tuple[Any, Any, Any]]
"""For each part of a value: its key, index or name, what was sent, and what was read back."""


class Loss(NamedTuple):
    """A part of a value that readers would not get. Its `path` is written as in `[0].id`."""

    path: str
    sent: object
    decoded: object

    def __str__(self) -> str:
        fate = "not be stored as it is" if self.decoded is _UNSEEN else f"be read back as {_short.repr(self.decoded)}"
        return f"value{self.path} is {_short.repr(self.sent)}, but would {fate}"


def find_loss(
    sent: Any, decoded: Any, as_json: Callable[[object], Any], *, is_event: bool = False, mixes_decimals: bool = False
) -> Loss | None:
    """The first part of `sent` that `decoded` lacks. `as_json` turns an object into the dicts and lists of its JSON.

    If the value `is_event`, a decimal or bytes that have become text are lost too. If its type `mixes_decimals` with
    text in a union, so is text that has become a decimal with other digits.
    """
    if is_event and type(decoded) is str and isinstance(sent, _MISLEADING_AS_TEXT) and not isinstance(sent, Enum):
        return Loss("", sent, decoded)
    if mixes_decimals and type(decoded) is Decimal and type(sent) is str and sent not in (str(decoded), f"{decoded:f}"):
        return Loss("", sent, decoded)  # as "007" for `Decimal | str`
    if (type(sent) in _WHOLE_AS_TEXT and type(decoded) is str) or is_equal(sent, decoded):
        return None
    if isinstance(sent, Enum) and not isinstance(decoded, Enum):
        return find_loss(sent.value, decoded, as_json)

    step = "[{!r}]"
    if isinstance(sent, _MAPPINGS):
        pairs = _paired_entries(sent, decoded, as_json, is_event)
    elif isinstance(sent, _COLLECTIONS) or (type(sent).__name__ == "ndarray" and sent.ndim):
        pairs = _paired_items(sent, decoded)
    elif (fields := fields_of(sent)) is not None:
        has_all_names = type(decoded) is type(sent) or (type(decoded) is dict and fields.keys() == decoded.keys())
        pairs = _paired_fields(sent, fields, _by_names(sent, decoded) if is_event and not has_all_names else decoded)
        step = ".{}"
    else:
        return None if _is_scalar_kept(sent, decoded) else Loss("", sent, decoded)

    if pairs is None:
        return Loss("", sent, decoded)
    for key, before, after in pairs:
        if type(before) is type(after) and type(before) in SCALARS and before == after:  # saves most parts two calls
            continue
        loss = find_loss(before, after, as_json, is_event=is_event, mixes_decimals=mixes_decimals)
        if loss is not None:
            return loss._replace(path=step.format(native(key)) + loss.path)
    return None


def is_plain(container: Any) -> bool:
    """Whether the classes in a dict, a list or a tuple show that its JSON is complete, if it is read without a type.

    This is several times faster than `find_loss`, which has to decide if it returns False.
    """
    parts = container
    if type(container) is dict:
        for name in container:
            if type(name) is not str:  # 1 and "1" would become the same name
                return False
        parts = container.values()

    for part in parts:
        kind = type(part)
        if kind in _ALWAYS_WHOLE or (kind is float and isfinite(part)):
            continue
        if kind not in (dict, list, tuple) or not is_plain(part):
            return False
    return True


def is_equal(sent: object, decoded: object) -> bool:
    """Compare two values of any type."""
    try:
        return bool(sent == decoded)
    except ValueError:  # NumPy compares arrays element by element
        return False


def is_secret(value: object) -> bool:
    """Whether a value or a class is one of pydantic's secrets, such as `SecretStr`."""
    return hasattr(value, "get_secret_value")


def fields_of(value: Any) -> dict[str, object] | None:
    """The fields of an object by name; None if it is not of a kind that has fields."""
    if (plan := plan_of(type(value))) is None:
        return None
    names = (*plan.names, *value.model_extra) if plan.is_model and value.model_extra else plan.names
    return {name: getattr(value, name, None) for name in names}


def values_in(value: object) -> Iterator[object]:
    """A value, and its parts at any depth."""
    pending = [value]
    seen: set[int] = set()  # the value may contain itself
    while pending:
        yield (value := pending.pop())
        if type(value) not in SCALARS and id(value) not in seen:
            seen.add(id(value))
            parts = value if isinstance(value, Mapping) else fields_of(value) or {}
            pending.extend(value if isinstance(value, list | tuple | deque | Set) else parts.values())


# -- matching the parts; each function returns None if some are missing ------------------------------------------------


def _paired_entries(
    sent: Mapping[Any, Any], decoded: Any, as_json: Callable[[object], Any], is_event: bool
) -> _Pairs | None:
    if decoded is _UNSEEN:
        return [(key, part, _UNSEEN) for key, part in sent.items()]
    if (fields := fields_of(decoded)) is not None:  # a dict was given for an object, whose JSON may have other names
        stored = as_json(decoded)
        decoded = {**stored, **fields} if isinstance(stored, dict) else fields
    if not isinstance(decoded, _MAPPINGS):
        return None
    if sent.keys() <= decoded.keys():
        return [(key, part, decoded[key]) for key, part in sent.items()]
    if is_event and bytes in map(type, sent):  # such keys have become Base64
        return None
    if fields is None and len(sent) == len(decoded):  # the keys have changed their form, but not their order
        return list(zip(sent, sent.values(), decoded.values(), strict=True))
    return None


def _paired_items(sent: Any, decoded: Any) -> _Pairs | None:
    is_collection = isinstance(decoded, _COLLECTIONS) or type(decoded).__name__ == "ndarray"
    if decoded is not _UNSEEN and not (is_collection and len(sent) <= len(decoded)):
        return None
    if decoded is _UNSEEN or isinstance(decoded, set | frozenset):  # which has another order
        return [(index, part, _UNSEEN) for index, part in enumerate(sent)]
    return list(zip(range(len(sent)), sent, decoded, strict=False))


def _paired_fields(sent: object, fields: dict[str, object], decoded: Any) -> _Pairs | None:
    if decoded is None:
        return None
    if (after := fields_of(decoded)) is None:  # the topic's type does not name the object's class
        after = decoded if isinstance(decoded, dict) else {}
    elif not isinstance(sent, generic_origin(type(decoded))) or not fields.keys() <= after.keys():
        return None
    return [(name, part, after.get(name, _UNSEEN)) for name, part in fields.items()]


def _by_names(sent: object, decoded: Any) -> Any:
    """If an object has come back as a dict or a list, its parts by the names of the fields that they stand for."""
    plan = plan_of(type(sent))
    assert plan is not None
    if getattr(sent, "__pydantic_root_model__", False) and decoded is not None and fields_of(decoded) is None:
        return {"root": decoded}
    if type(decoded) is dict:
        renamed = {name: decoded[alias] for name, alias in plan.aliases.items() if alias in decoded}
        return renamed | decoded
    if type(decoded) is list and isinstance(sent, msgspec.Struct):
        parts = decoded if sent.__struct_config__.tag is None else decoded[1:]
        return dict(zip(plan.names, parts, strict=False))
    return decoded


# -- values without parts ----------------------------------------------------------------------------------------------


def _is_scalar_kept(sent: Any, decoded: Any) -> bool:
    """Whether `decoded` says all that `sent` does, although the two are not equal."""
    plain = native(sent)
    if is_secret(sent):  # pydantic masks these, unless the model says otherwise
        return is_equal(sent.get_secret_value(), decoded)
    if not is_equal(sent, sent) and not is_equal(decoded, decoded):  # both are NaN
        return True
    if (isinstance(plain, float) and not isfinite(plain)) or _has_nanoseconds(sent, plain):
        return False
    if decoded is None or sent is None:
        return decoded is _UNSEEN or isinstance(sent, msgspec.Raw)
    if isinstance(plain, datetime) and isinstance(decoded, datetime) and plain.tzinfo and decoded.tzinfo:
        return not plain - decoded  # in the hour that is repeated in autumn, times of different zones are never equal
    if isinstance(plain, int | float) and isinstance(decoded, int | float):
        return plain == decoded
    if type(plain) is not type(decoded):
        return True
    has_no_equality = type(plain).__eq__ is vars(object)["__eq__"] and not isinstance(plain, Enum)
    return has_no_equality or is_equal(plain, decoded)


def _has_nanoseconds(sent: Any, plain: object) -> bool:
    """Whether a time of NumPy or pandas is more precise than Python's, in whose form it is stored."""
    if not isinstance(plain, datetime | timedelta):
        return False
    if plain is not sent:
        return bool(type(sent)(plain) != sent)  # NumPy compares nanoseconds only with its own types
    return bool(getattr(sent, "nanosecond", 0) or getattr(sent, "nanoseconds", 0))
