"""A plugin for pytest: of the storage tests, only those with real files run. The others are alike on every system."""

import pytest

_STORAGE = ("tests/contract/", "tests/unit/storage/")
_IN_MEMORY = ("simulated", "cluster")
"""Parameters of the contract tests whose backends leave their directory unused."""


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    items[:] = [item for item in items if not item.nodeid.startswith(_STORAGE) or _has_files(item)]


def _has_files(item: pytest.Function) -> bool:
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return "tmp_path" in item.fixturenames and not any(one in _IN_MEMORY for one in parameters)
