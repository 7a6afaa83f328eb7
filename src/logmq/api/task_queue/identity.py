"""Tells a function that is defined again, as after a reload, from another function that has the same name.

A decorator without `functools.wraps` gives all its functions one name, and so does `lambda`. But a factory that is
called again with other values can look just like such a decorator, or like a function that makes a task for each table.
In that case the new task replaces the old task, and enqueueing the old task raises, since its jobs would do other work.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from functools import partial
from types import CodeType, FrameType
from typing import Any

_ANY_ARGUMENTS = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS


class Identity:
    """What a function was made of when it became a task."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.path = _path_of(function)
        named = inspect.unwrap(function, stop=_wraps_no_function)  # the one whose name `functools.wraps` has passed on
        self._code = named.__code__
        self._wrapped = sorted(map(_path_of, _captured_functions(named)))
        self._is_written_by_caller = _is_defining(self._code)

        caller = _caller()
        self._decorated = _decorated_path(caller)
        self._caller_code = caller.f_code
        self._caller_line = caller.f_lineno

    def conflict_with(self, earlier: Identity, *, has_own_name: bool) -> str | None:
        """Why this cannot be the earlier function defined again, if it cannot. Call it while the task is defined."""
        if self.path != earlier.path:
            return f"the task {earlier.path}"
        if not has_own_name and self._cannot_be_from_factory(earlier) and self._wraps_other_functions_than(earlier):
            wrapped = ", ".join(path for path in earlier._wrapped if path not in self._wrapped) or "another function"
            return _wrapper_around(wrapped)
        if self._decorated and earlier._decorated and self._decorated != earlier._decorated:
            return _wrapper_around(earlier._decorated)
        is_lambda = self._code.co_name == "<lambda>"
        if (
            is_lambda
            and not has_own_name
            and self._code is not earlier._code
            and _is_defining(self._code, earlier._code)
        ):
            return "another lambda; give each task a name="
        return None

    def _wraps_other_functions_than(self, other: Identity) -> bool:
        """Whether the two may be a decorator's functions around different tasks."""
        if self._wrapped == other._wrapped:
            return False
        if not self._is_written_by_caller:
            return True
        # A factory that contains the `def` of its task gives it parameters of its own.
        has_parameters = self._code.co_argcount or self._code.co_kwonlyargcount
        return bool(self._code.co_flags & _ANY_ARGUMENTS) and not has_parameters

    def _cannot_be_from_factory(self, earlier: Identity) -> bool:
        if self._caller_code is earlier._caller_code and self._caller_line != earlier._caller_line:
            return True  # they are defined side by side
        is_same_def_within_wrapper = self._decorated == earlier._decorated and self._decorated not in {None, self.path}
        takes_anything = self._code.co_flags & _ANY_ARGUMENTS == _ANY_ARGUMENTS
        return takes_anything and not is_same_def_within_wrapper


def have_other_variables(first: Callable[..., Any], second: Callable[..., Any]) -> bool:
    """Whether two definitions of a function differ in what they keep in their closures or defaults."""
    return any(True for _ in _differences(first, second, set()))


def is_made_for_other_value(first: Callable[..., Any], second: Callable[..., Any]) -> bool:
    """Whether one `def` has made both functions, and they keep different plain values, such as names of tables."""
    is_same_def = first.__code__ is second.__code__
    return is_same_def and any(isinstance(one, str | int | Enum) for one in _differences(first, second, set()))


def _differences(first: Any, second: Any, seen: set[int]) -> Iterator[object]:
    """The values that `first` is or keeps, and that `second` has otherwise."""
    if first is second or id(first) in seen:
        return
    (name, parts), (other_name, other_parts) = _parts_of(first), _parts_of(second)
    if name is not None and name == other_name and len(parts) == len(other_parts):
        seen.add(id(first))  # a function may keep itself
        for part, other_part in zip(parts, other_parts, strict=True):
            yield from _differences(part, other_part, seen)
        return

    with suppress(Exception):  # the user's classes may refuse to be compared
        if type(first) is type(second) and first == second:
            return
    yield first


def _parts_of(value: Any) -> tuple[object, list[object]]:
    """What a function or a task is called, and what it keeps. Any other value has no name."""
    if inspect.isfunction(value):
        return _path_of(value), _kept_values(value)
    if type(value) is partial:
        return list(value.keywords), [value.func, *value.args, *value.keywords.values()]
    if (wrapped := inspect.getattr_static(value, "__wrapped__", None)) is not None:  # such as another task
        return type(value), [wrapped]
    return None, []


def _path_of(function: Any) -> str:
    return f"{function.__module__}.{function.__qualname__}"


def _wraps_no_function(wrapper: Any) -> bool:
    return not inspect.isfunction(wrapper.__wrapped__)


def _wrapper_around(path: str) -> str:
    return f"a decorator's function around {path}; use functools.wraps in it, or give each task a name="


def _caller() -> FrameType:
    """The frame that has called LogMQ."""
    frame = inspect.currentframe()
    assert frame is not None
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("logmq."):
        frame = frame.f_back
    return frame


def _decorated_path(frame: FrameType) -> str | None:
    """The function above whose `def` a frame is calling a decorator, whatever the other decorators make of it."""
    if (line := frame.f_lineno) is None:
        return None

    # The first line of a function is that of its first decorator.
    codes = [one for one in frame.f_code.co_consts if isinstance(one, CodeType) and one.co_name.isidentifier()]
    begun = [code for code in codes if code.co_firstlineno <= line]
    if not begun:
        return None
    last = max(begun, key=lambda code: code.co_firstlineno)
    if all((own_line or 0) <= line for _, _, own_line in last.co_lines()):
        return None
    return f"{frame.f_globals.get('__name__')}.{last.co_qualname}"


def _is_defining(*codes: CodeType) -> bool:
    """Whether one of the callers is the function or module in whose body all these functions are written."""
    frame: FrameType | None = inspect.currentframe()
    while frame is not None:
        constants = set(map(id, frame.f_code.co_consts))
        if all(id(code) in constants for code in codes):
            return True
        frame = frame.f_back
    return False


def _captured_functions(function: Callable[..., Any]) -> list[Callable[..., Any]]:
    """The functions that it keeps in its closure or its defaults, and those that they keep in turn."""
    found = [function]
    for holder in found:  # which grows
        for value in _captured_values(holder):
            if inspect.isfunction(value) and value not in found:
                found.append(value)
    return found[1:]


def _kept_values(function: Any) -> list[object]:
    values = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable has no value yet
            values.append(cell.cell_contents)
    return values


def _captured_values(function: Any) -> Iterator[object]:
    for value in _kept_values(function):
        if type(value) is partial:
            yield value.func
        elif inspect.ismethod(value):
            yield value.__func__
        else:
            yield value
