"""Mocks, documentation tools and frameworks call `inspect.signature`, which evaluates a function's annotations."""

import inspect
from collections.abc import Iterator
from importlib import import_module
from typing import Any

import pytest
from tests.compatibility.python_names import PACKAGES


def public_callables(package: str) -> Iterator[Any]:
    """The functions and classes that a package exports, with the public methods and properties of those classes."""
    module = import_module(package)
    for value in [getattr(module, name) for name in module.__all__]:
        if not inspect.isclass(value):
            yield from filter(inspect.isfunction, [value])
            continue

        for name, member in inspect.getmembers(value):
            function = member.fget if isinstance(member, property) else getattr(member, "__func__", member)
            is_public = not name.startswith("_") or name.endswith("__")
            if is_public and inspect.isfunction(function):
                yield function
        if not issubclass(value, BaseException):  # those of Python have no signature
            yield value


@pytest.mark.parametrize("package", [*PACKAGES, "logmq.sqlalchemy", "logmq.opentelemetry"])
def test_every_public_callable_has_a_signature(package: str) -> None:
    callables = list(public_callables(package))
    assert callables

    failures = []
    for one in callables:
        try:
            inspect.signature(one)
        except NameError as error:
            failures.append(f"{one.__qualname__}: {error}")
    assert not failures
