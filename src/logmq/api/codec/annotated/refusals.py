"""Says in a line or two why a type or a value was refused, and which of its fields is at fault."""

import re
from collections import deque
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from typing import Any

from logmq.api.codec.annotated.adapters import is_table
from logmq.api.codec.annotated.annotations import class_of, is_foreign, paths_in
from logmq.api.codec.annotated.libraries import is_known_to_pydantic
from logmq.api.codec.annotated.schemas import is_from_pydantic, validation_error_in
from logmq.api.codec.json_losses import fields_of, values_in
from logmq.api.codec.json_values import UnencodableError, is_model

_NAME_LENGTH_MAX = 100
_PROBLEMS_SHOWN_MAX = 3
_MESSAGE_LENGTH_MAX = 150
_WRONG_TAG = "literal_error"
_MODULES = re.compile(r"(?:[\w<>]+\.)+(?=\w)")
_AS_DICT = "convert the model to a dict, as with .to_dict() or .model_dump(exclude_unset=True)"
_REMEDY = "use a string, an id, a dataclass, a msgspec struct or a type that pydantic can convert"


def name_of(kind: Any) -> str:
    """The name of an annotation. A long one, such as a union of many classes, is shortened."""
    name = kind.__name__ if isinstance(kind, type) else str(kind)
    if len(name) > _NAME_LENGTH_MAX:
        name = _MODULES.sub("", name)
    return _shortened(name, _NAME_LENGTH_MAX)


def _shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else f"{text[: length_max - 3]}..."


def fault_in_type(kind: Any) -> tuple[str, str]:
    """The path of the field for whose sake an annotation was refused, and what is wrong with it."""
    unknown = (
        (path, class_of(part))
        for path, part in paths_in(kind, enters_models=False)
        if is_foreign(part) and not is_known_to_pydantic(part) and part is not object
    )
    path, culprit = next(unknown, ("", kind))
    return path, f"has the type {name_of(culprit)}, which cannot be stored as JSON; {_REMEDY}"


def path_of_fault(error: Exception, value: object) -> str:
    """The path of the part of a value that no encoder knows, or that should be a dict; or else empty."""
    with suppress(RecursionError):  # the depth of the value may be its fault
        if isinstance(error, UnencodableError):
            return _path_to(value, lambda part: part is error.part, set()) or ""
        if (model := _model_for_dict(validation_error_in(error))) is not None:
            return _path_to(value, lambda part: part is model, set()) or ""
        if is_from_pydantic(error) and validation_error_in(error) is not error:
            return _path_to(value, _is_unknown_to_pydantic, set()) or ""
    return ""


def _path_to(value: object, is_at_fault: Callable[[object], bool], seen: set[int]) -> str | None:
    if isinstance(value, Mapping):
        parts = [(f"[{key!r}]", part) for key, part in value.items()]
    elif isinstance(value, list | tuple | deque | Set):
        parts = [(f"[{index}]", item) for index, item in enumerate(value)]
    elif (fields := fields_of(value)) is not None and not is_at_fault(value):
        parts = [(f".{name}", part) for name, part in fields.items()]
    else:
        return "" if is_at_fault(value) else None

    seen.add(id(value))  # the value may contain itself
    for step, part in parts:
        if id(part) not in seen and (path := _path_to(part, is_at_fault, seen)) is not None:
            return step + path
    return "" if isinstance(value, deque) and is_at_fault(value) else None


def _is_unknown_to_pydantic(value: object) -> bool:
    return is_foreign(type(value)) and not is_known_to_pydantic(type(value))


def reason(error: Exception) -> str:
    """Why a value was refused, in one line."""
    if isinstance(error, RecursionError):
        return "it is nested too deeply, or contains itself"
    cause = validation_error_in(error)
    return str(error) if cause is None else _problems_of(cause, "msg")


def advice_on_rows(value: object) -> str:
    """What to add to the reason if a refused value has a row of SQLModel, which may have lost its session."""
    with suppress(Exception):  # the fields of the user's objects may raise anything
        if any(is_table(type(part)) for part in values_in(value)):
            return "; pass the id of the row, and load the row in the task"
    return ""


def reason_without_secrets(error: Exception) -> str:
    """Why a value with secrets was refused, in one line. It leaves out the error's text, which may quote a secret."""
    cause = validation_error_in(error)
    summary = type(error).__name__ if cause is None else _problems_of(cause, "type")
    return f"{summary} (the details are left out, since they may quote a secret)"


def _model_for_dict(error: Any) -> object:
    """The model that was given where only dicts fit, such as an answer among OpenAI's messages; or else None."""
    if error is None:
        return None
    problems = _likeliest(error.errors())
    depth = max((len(one["loc"]) for one in problems), default=0)
    deepest = [one for one in problems if len(one["loc"]) == depth]
    models = [one.get("input") for one in deepest if one["type"] == "dict_type"]
    return next((one for one in models if is_model(type(one))), None)


def _problems_of(error: Any, detail: str) -> str:
    if (model := _model_for_dict(error)) is not None:
        return f"a dict is expected, not {type(model).__name__}; {_AS_DICT}"

    lines = []
    for problem in _likeliest(error.errors()):
        path = ".".join(str(step) for step in problem["loc"] if "[" not in str(step))  # no label such as `list[...]`
        lines.append(f"{path}: {_shortened(problem[detail], _MESSAGE_LENGTH_MAX)}".removeprefix(": "))
    return "; ".join(list(dict.fromkeys(lines))[:_PROBLEMS_SHOWN_MAX])


def _likeliest(problems: list[Any]) -> list[Any]:
    """pydantic lists the problems of each member of a union. Keep the deepest ones of the member with the right tag."""
    other_members = {one["loc"][:-1] for one in problems if one["type"] == _WRONG_TAG}
    if len(problems) <= _PROBLEMS_SHOWN_MAX or not other_members:
        return problems

    def is_within_other_member(problem: Any) -> bool:
        path = problem["loc"][:-1] if problem["type"] == _WRONG_TAG else problem["loc"]
        return any(path[:length] in other_members for length in range(1, len(path)))

    likely = [one for one in problems if not is_within_other_member(one)]
    depth = max(len(one["loc"]) for one in likely)
    deepest = [one for one in likely if len(one["loc"]) == depth]
    return [one for one in deepest if one["type"] != _WRONG_TAG] or _as_one_tag(deepest)


def _as_one_tag(problems: list[Any]) -> list[Any]:
    """If no member has the tag, one problem lists the tags of all of them."""
    paths = {one["loc"][:-2] + one["loc"][-1:] for one in problems}
    if len(problems) == 1 or len(paths) > 1:
        return problems
    tags = ", ".join(dict.fromkeys(one["ctx"]["expected"] for one in problems))
    return [{"type": _WRONG_TAG, "loc": paths.pop(), "msg": f"Input should be one of {tags}"}]
