"""Prints the public Python names of whichever `logmq` is on the path, as JSON.

The records of releases up to 0.13.0 lack constructors and attributes, so this script also runs on the code of each
release. It must import nothing else from today's checkout.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterable, Iterator
from importlib import import_module

PACKAGES = ("logmq", "logmq.client", "logmq.testing")
INTEGRATIONS = ("logmq.django", "logmq.django.outbox", "logmq.opentelemetry", "logmq.sqlalchemy")
"""These need libraries that may be missing."""


def python_names(packages: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Each class, function, method and attribute that the packages export, with the names of its parameters."""
    for package in packages:
        try:
            module = import_module(package)
            exported = {name: getattr(module, name) for name in getattr(module, "__all__", ())}
        except ModuleNotFoundError:  # an earlier release lacks the package, or its library is not installed
            continue
        for name, value in exported.items():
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


if __name__ == "__main__":
    print(json.dumps(dict(python_names(PACKAGES + INTEGRATIONS))))
