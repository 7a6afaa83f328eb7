"""Finds the public Python names, with those of constructors, parameters and attributes."""

import inspect
from collections.abc import Iterable, Iterator
from importlib import import_module

PACKAGES = ("logmq", "logmq.client", "logmq.testing")


def python_names(packages: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Each class, function, method and attribute that the packages export, with the names of its parameters."""
    for package in packages:
        module = import_module(package)
        for name in module.__all__:
            value = getattr(module, name)
            if inspect.isclass(value):
                yield from _names_of_class(f"{package}.{name}", value)
            else:
                yield f"{package}.{name}", _parameters(value)


def _names_of_class(path: str, kind: type) -> Iterator[tuple[str, list[str]]]:
    """The class with the parameters of its constructor, and then its own and its inherited members."""
    own = [base for base in kind.__mro__ if base.__module__.startswith("logmq")]
    constructors = [vars(base)[name] for base in own for name in ("__init__", "__new__") if name in vars(base)]
    if constructors:
        yield path, _parameters(constructors[0], is_method=True)
    else:
        yield path, [name for name in getattr(kind, "__struct_fields__", ()) if not name.startswith("_")]

    members = {name for base in own for name in (*vars(base), *inspect.get_annotations(base))}
    for name in sorted(members):
        if not name.startswith("_"):
            member = inspect.getattr_static(kind, name, None)
            yield f"{path}.{name}", _parameters(member, is_method=not isinstance(member, staticmethod))


def _parameters(value: object, *, is_method: bool = False) -> list[str]:
    function = value.__func__ if isinstance(value, staticmethod | classmethod) else value
    names = list(inspect.signature(function).parameters) if inspect.isfunction(function) else []
    return [name for name in names[is_method:] if not name.startswith("_")]
