"""The parts of the handlers' typing that mypy cannot check."""

import ast
import inspect
from collections.abc import Iterator
from importlib import import_module
from typing import Any, TypeAliasType, get_args

import pytest

from logmq.protocols.kafka import requests
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.schemas import fields_of, request_schema

DECODED = [api for api in APIS.values() if api.name not in {"produce", "fetch", "share_fetch", "share_acknowledge"}]


def field_names(schema: Any) -> Iterator[str]:
    for field in fields_of(schema):
        yield field.name
        if field.nested is not None:
            yield from field_names(field.nested)


def test_each_type_is_the_oldest_and_the_newest_supported_version() -> None:
    """A version that is added to the table must be added to the request's type, unless kio has no class for it."""
    for api in DECODED:
        alias = getattr(requests, api.title)
        schemas = [request_schema(api.key, version) for version in range(api.min_version, api.max_version + 1)]
        of_kio = [schema for schema in schemas if schema.__module__.startswith("kio.")]
        classes = get_args(alias.__value__) if isinstance(alias, TypeAliasType) else [alias]
        assert set(classes) == {of_kio[0], of_kio[-1]}, api.name


@pytest.mark.parametrize("module", sorted({api.handler.split(".")[0] for api in DECODED}))
def test_optional_fields_exist_in_some_version(module: str) -> None:
    """A misspelt name in `getattr` or `hasattr` would silently select the default."""
    known = {
        name
        for api in DECODED
        if api.handler.startswith(f"{module}.")
        for version in range(api.min_version, api.max_version + 1)
        for name in field_names(request_schema(api.key, version))
    }
    source = inspect.getsource(import_module(f"logmq.protocols.kafka.handlers.{module}"))
    used = {
        ast.literal_eval(node.args[1])
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and ast.unparse(node.func) in {"getattr", "hasattr"}
    }
    assert used <= known
