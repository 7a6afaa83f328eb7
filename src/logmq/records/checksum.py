"""CRC32C, which every commit and every read is checked with.

It is the function of the package `crc32c`, without the rest of it: its command line and the search for its own version
would take a tenth of the time that a broker needs to start.
"""

from __future__ import annotations

from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING

__all__ = ["crc32c"]


def _load() -> ModuleType:
    package = find_spec("crc32c")
    compiled = package and PathFinder.find_spec("_crc32c", package.submodule_search_locations)
    if not compiled or compiled.loader is None:  # another version may keep it elsewhere
        import crc32c as whole  # noqa: PLC0415

        return whole
    module = module_from_spec(compiled)
    compiled.loader.exec_module(module)
    return module


if TYPE_CHECKING:
    from crc32c import crc32c
else:
    crc32c = _load().crc32c
