"""Finds what a task would get differently than in a direct call, although its JSON is valid."""

import marshal
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from datetime import datetime, time, timezone
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import Any, NamedTuple

from logmq.api.codec.annotated.plans import ANYTHING, UNCONSTRAINED, TypePlan, field_plans
from logmq.api.codec.json_losses import fields_of, is_equal
from logmq.api.codec.plans import SCALARS, generic_origin, plan_of
from logmq.values.arguments import native

_SEQUENCES = (list, tuple, deque)
_COLLECTIONS = (*_SEQUENCES, Set)
_COMPARED_BY_EQUALITY = SCALARS - {time, Decimal}
_WITHOUT_REFERENCES = 2
"""The last version of `marshal` whose bytes do not depend on which parts are the same object."""
_PLAIN_COPIES: dict[type, Callable[[Any], object]] = {
    str: str.__str__,
    int: int.__int__,
    list: list,
    dict: lambda entries: dict(entries.items()),  # Django's `QueryDict` shows other values than it holds
}
"""For each of these classes, how to copy an instance of a subclass."""


class Change(NamedTuple):
    """A part of a value, whose `path` is written as in `[0].id`, and what happens to it."""

    path: str
    what: str
    is_hidden: bool = False
    """Whether it is in what a model keeps beside its fields: which of them were set, or a private attribute."""
    remedy: str = "annotate it with its exact type, or convert it yourself"


class UsedUp(list[Any]):
    """The empty list that stands for an iterator whose items somebody has read before."""


class _Pair(NamedTuple):
    """A part of a value before and after JSON, with its step in a path."""

    step: str
    sent: Any
    arrived: Any
    plan: TypePlan


def find_change(
    sent: Any, arrived: Any, plan: TypePlan = UNCONSTRAINED, *, is_private: bool = False, allows_usual: bool = False
) -> Change | None:
    """The first part of `sent` that `arrived` has in another form.

    Where the annotation asks for that form, a subclass of `str` may become a `str`, and a tuple a list. With
    `allows_usual`, the changes that other queues make too do not count: any tuple may become a list, the time zone of a
    `datetime` its offset, and a subclass of `str`, `int`, `dict` or `list` an equal value of that class.
    """
    if is_intact(sent, arrived):
        return None

    sent = native(sent)
    if allows_usual:
        sent = _with_usual_change(sent, arrived)
    if (change := _own_change(sent, arrived, plan)) is not None:
        return change

    pairs = _paired_parts(sent, arrived, plan)
    if pairs is None:
        is_kept = (
            _is_same_scalar(sent, arrived) if _has_equality(sent) else is_private or _is_same_object(sent, arrived)
        )
        return None if is_kept else Change("", "does not keep its value")

    for pair in pairs:
        is_part_private = pair.step.startswith("._")
        is_within_private = is_private or is_part_private
        change = find_change(
            pair.sent, pair.arrived, pair.plan, is_private=is_within_private, allows_usual=allows_usual
        )
        if change is not None:
            return change._replace(path=pair.step + change.path, is_hidden=change.is_hidden or is_part_private)
    return None


def _with_usual_change(sent: Any, arrived: Any) -> Any:
    if type(sent) is tuple and type(arrived) is list:
        return list(sent)
    if isinstance(sent, datetime) and has_zone_rules(sent) and (offset := sent.utcoffset()) is not None:
        return sent.replace(tzinfo=timezone(offset))

    base = type(arrived)
    if base is dict and isinstance(sent, OrderedDict) and list(sent) != list(arrived):
        return sent  # msgspec overlooks `move_to_end`
    is_subclass = base in _PLAIN_COPIES and type(sent) not in (base, UsedUp) and isinstance(sent, base)
    if is_subclass and fields_of(sent) is None and is_equal(sent, plain := _PLAIN_COPIES[base](sent)):
        return plain
    return sent


def _own_change(sent: Any, arrived: Any, plan: TypePlan) -> Change | None:
    """What has changed about a value, apart from its parts."""
    if type(sent) is UsedUp and not sent:
        problem = "is an iterator that has already been used, so it is empty"
        return Change("", problem, remedy="declare the field that it comes from as a list")
    is_accepted_class = type(sent) is type(arrived) or _is_harmless(sent, arrived, plan)
    if not is_accepted_class and not (is_builtin(sent) and is_equal(sent, arrived)):  # as 0 may become a `Decimal`
        return Change("", f"changes from {type(sent).__name__} to {type(arrived).__name__}")
    if isinstance(sent, datetime | time) and (what := _time_change(sent, arrived)) is not None:
        return Change("", what)
    if _set_fields(sent) != _set_fields(arrived):
        return Change("", "does not keep which of its fields were set", is_hidden=True)
    if isinstance(sent, Mapping | list | tuple | deque | Set) and len(sent) != len(arrived):
        return Change("", f"changes its length from {len(sent)} to {len(arrived)}")
    if type(sent) is type(arrived) is Decimal and sent == arrived and sent.is_signed() != arrived.is_signed():
        return Change("", "does not keep its sign")  # msgspec reads the key "-0" of a dict as 0
    if type(sent) is type(arrived) is deque and sent.maxlen != arrived.maxlen:
        return Change("", "does not keep its maxlen")
    if type(sent) is type(arrived) is defaultdict and sent.default_factory != arrived.default_factory:
        return Change("", "does not keep its default_factory")
    return None


def _set_fields(value: Any) -> set[str] | None:
    """Extra fields count as set, since pydantic always dumps them. OpenAI's client does not list them as set."""
    names: set[str] | None = getattr(value, "model_fields_set", None)
    return None if names is None else names.union(value.model_extra or ())


def _time_change(sent: datetime | time, arrived: Any) -> str | None:
    """What `==` overlooks. The class of a zone does not count, since each library reads offsets into its own."""
    if not isinstance(arrived, datetime | time):
        return None
    if has_zone_rules(sent):
        return "loses its time zone"
    is_second_hour = isinstance(sent, datetime) and sent.tzinfo is None and sent.fold
    if is_second_hour and sent.timestamp() != arrived.timestamp():  # type: ignore[union-attr]
        return "moves to the first of the two hours that its local time can mean"
    return None


def has_zone_rules(moment: datetime | time) -> bool:
    """Whether a time's zone has several offsets. A fixed offset with a label, as from `astimezone()`, has only one."""
    return moment.tzinfo is not None and moment.tzinfo.utcoffset(None) is None


def _is_harmless(sent: object, arrived: object, plan: TypePlan) -> bool:
    """Whether a task cannot mind that a value has arrived with another type."""
    if type(sent) is int and type(arrived) is float:
        return True
    if fields_of(sent) is not None:
        return type(sent) is generic_origin(type(arrived))  # `Page(...)` for `Page[Item]`
    if plan.takes_iterable and is_only_iterable(sent) and type(arrived) is list:
        return True
    are_collections = isinstance(sent, _COLLECTIONS) and isinstance(arrived, _COLLECTIONS)
    return not plan.is_open and (are_collections or isinstance(sent, type(arrived)))


def is_only_iterable(value: object) -> bool:
    """Whether there is nothing more to a value than its items, as with a generator or a set."""
    return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping) and fields_of(value) is None


def _has_equality(value: object) -> bool:
    return type(value).__eq__ is not vars(object)["__eq__"] or isinstance(value, Enum)


def _is_same_scalar(sent: Any, arrived: Any) -> bool:
    if isinstance(arrived, Set):
        sent = set(sent)
    elif type(sent) is type(arrived) and hasattr(sent, "tolist"):  # an array
        sent, arrived = sent.tolist(), arrived.tolist()
    elif type(arrived) is list and is_only_iterable(sent):
        sent = list(sent)
    is_nan = not is_equal(sent, sent)
    return is_nan or is_equal(sent, arrived)


def _is_same_object(sent: object, arrived: object) -> bool:
    """Compares the public attributes of two objects that have no `__eq__`."""
    before, after = [
        {name: part for name, part in attributes_of(one).items() if not name.startswith("_")} for one in (sent, arrived)
    ]
    return sent is arrived or find_change(before, after, ANYTHING) is None


def attributes_of(value: object) -> dict[str, object]:
    """What an instance of any class has in its `__dict__` and its slots."""
    slots = [name for base in type(value).__mro__ for name in vars(base).get("__slots__", ()) if name[:2] != "__"]
    return {**getattr(value, "__dict__", {}), **{name: getattr(value, name, None) for name in slots}}


# -- pairing the parts -------------------------------------------------------------------------------------------------


def _paired_parts(sent: Any, arrived: Any, plan: TypePlan) -> Iterable[_Pair] | None:
    """None if the value has to be compared whole."""
    if (fields := fields_of(sent)) is not None:
        return _paired_fields(sent, fields, arrived)
    if isinstance(sent, Mapping):
        return _paired_entries(sent, arrived, plan)
    if isinstance(sent, _COLLECTIONS) and isinstance(arrived, _SEQUENCES):
        items = zip(count(), sent, arrived, strict=False)
        return (_Pair(f"[{index}]", before, after, plan.of_item(index)) for index, before, after in items)
    if isinstance(sent, _COLLECTIONS) and isinstance(arrived, Set) and set(sent) == arrived:
        members = {member: member for member in arrived}
        return (_Pair(f"[{index}]", one, members[one], plan.of_item(index)) for index, one in enumerate(sent))
    return None


def _paired_fields(sent: object, fields: dict[str, object], arrived: object) -> Iterator[_Pair]:
    plans = field_plans(type(arrived))
    for name, part in fields.items():
        yield _Pair(f".{name}", part, getattr(arrived, name, None), plans.get(name, ANYTHING))
    for name, part in (getattr(sent, "__pydantic_private__", None) or {}).items():
        yield _Pair(f".{name}", part, getattr(arrived, name, None), UNCONSTRAINED)


def _paired_entries(sent: Mapping[Any, Any], arrived: Mapping[Any, Any], plan: TypePlan) -> Iterator[_Pair]:
    """A key that has changed its type has kept its place."""
    for (key, part), key_in_place in zip(sent.items(), arrived, strict=False):
        arrived_key = key if key in arrived else key_in_place
        if key not in arrived or key == key_in_place:
            yield _Pair(".keys()", key, key_in_place, plan.of_keys)
        yield _Pair(f"[{native(key)!r}]", part, arrived[arrived_key], plan.of_entry(key))


# -- quick comparisons -------------------------------------------------------------------------------------------------


def is_intact(sent: object, arrived: object) -> bool:
    """Whether a value has certainly arrived without any loss or change. False for parts of unknown classes."""
    if (marshalled := _marshalled(sent)) is not None and marshalled == _marshalled(arrived) and is_equal(sent, arrived):
        return True
    try:
        return _are_intact((sent,), (arrived,))
    except AttributeError:  # an object lacks one of its fields
        return False


def _are_intact(sent: Iterable[Any], arrived: Iterable[Any]) -> bool:
    """Compare two equally long rows of values. This loop sees every part of an argument, so it avoids calls."""
    for before, after in zip(sent, arrived):  # noqa: B905 - the keyword doubles the cost of a short loop
        kind = type(before)
        if kind is not type(after):
            is_same = kind is int and type(after) is float and before == after
        elif kind in _COMPARED_BY_EQUALITY:
            is_same = before == after
        elif kind is list or kind is tuple:
            is_same = len(before) == len(after) and (not before or _are_intact(before, after))
        elif kind is datetime or kind is time:
            is_same = before == after and before.utcoffset() == after.utcoffset() and not _time_change(before, after)
        elif kind is Decimal:
            is_same = before == after and str(before) == str(after)
        elif kind is dict:
            is_same = len(before) == len(after) and _are_intact([*before, *before.values()], [*after, *after.values()])
        elif kind is set or kind is frozenset:
            members = {member: member for member in after}
            is_same = before == after and _are_intact(before, map(members.get, before))
        elif (plan := plan_of(kind)) is None:
            is_same = isinstance(before, Enum) and before == after
        elif plan.is_model and not _has_same_state(before, after):
            is_same = False
        else:
            is_same = _are_intact(plan.values_of(before), plan.values_of(after))
        if not is_same:
            return False
    return True


def _has_same_state(sent: Any, arrived: Any) -> bool:
    """Whether two models certainly agree in what they keep beside their declared fields."""
    if sent.__pydantic_extra__ or sent.__pydantic_private__:
        before, after = [(model.__pydantic_extra__, model.__pydantic_private__) for model in (sent, arrived)]
        if not _are_intact(before, after):
            return False
    return bool(sent.__pydantic_fields_set__ == arrived.__pydantic_fields_set__)


def is_exact_copy(sent: Any, arrived: Any) -> bool:
    """Whether two values are equal, and have the same types in all their parts. Private attributes do not count."""
    if type(sent) is not type(arrived):
        return _is_harmless(sent, arrived, ANYTHING) and is_equal(sent, arrived)
    if type(sent) in SCALARS:
        return bool(sent == arrived)
    if isinstance(sent, deque) and sent.maxlen != arrived.maxlen:
        return False
    if (fields := fields_of(sent)) is not None:
        return is_exact_copy(fields, fields_of(arrived))
    if (pairs := _paired_parts(sent, arrived, ANYTHING)) is None:
        return is_equal(sent, arrived)
    return len(sent) == len(arrived) and all(is_exact_copy(pair.sent, pair.arrived) for pair in pairs)


def is_builtin(value: object) -> bool:
    """Whether a value consists of built-in types, without subclasses. `marshal` checks that many times faster."""
    return _marshalled(value, marshal.version) is not None


def _marshalled(value: Any, version: int = _WITHOUT_REFERENCES) -> bytes | None:
    try:
        return marshal.dumps(value, version)
    except ValueError:
        return None
