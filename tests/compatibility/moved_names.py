"""Lets the tests of an earlier release find internal names that have moved since, which they use to set up brokers.

Imports of public names are left alone: those must not move.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from contextlib import suppress
from difflib import get_close_matches
from functools import cache
from importlib import import_module
from pathlib import Path

from tests.needs import ROOT

PUBLIC_MODULES = ("logmq", "logmq.celery", "logmq.client", "logmq.django", "logmq.errors", "logmq.testing")
_PATCHED_NAME = re.compile(r'setattr\("(logmq\.broker\.[a-z_.]+)\.(\w+)"')
_RENAMED = {
    r"api\.work import child, processes": "api.worker.slots.process import child, parent as processes",
    r"from logmq\.api\.work import starting": "from logmq.api.worker.slots.process import starting",
    r"logmq\.api\.work\.dispatcher": "logmq.api.worker.machine",
    r"\bDispatcher\b": "Machine",
    r"\(dispatcher, hold\b": "(dispatcher, hold, now_s",
    r"\.start_time_limit\(hold\)": ".on_timed(hold, now_s, is_timed=True)",
    r"\bProcessExecutor\b": "ProcessSlots",
    r"del child\.hold_of": "del processes.ProcessSlots._on_succeeded",
    r"django\.attempt import _Attempt": "api.worker.shared_loop.call import SharedLoopCall",
    r'\b_Attempt(\.|, ")_time_out': r"SharedLoopCall\1time_out",
    r"job\._snooze\(60,": "from logmq.wire.jobs import Outcome; job._decide(Outcome.RETURN, delay=60,",
    r"\bJobRunner\b": "Child",
    r"(?<=import )Hold\b|(?<=is )Hold\b|\bHold(?=\.ack_for)": "Attempt",
    r"\bjob\._hold\b": "job._attempt",
    r"(from logmq\.broker\.consuming) import .*key_index.*": r"\g<0>\n\1.index import indexing, partition as index_of",
    r'key_index(?=\):|, newest\):|, "read")': "indexing",
    r'key_index(?=, "_FAR_BEHIND")': "index_of",
    r'"_LINKS_MAX"': '"_HITS_MAX"',
    r"set\(read_sizes\) == \{1\}": "not read_sizes",
}
"""Internal names that cannot be found by searching, since they have changed or are used in a string."""


def update_imports(path: Path) -> None:
    """Rewrite a file's imports. A name that is gone is left out, so that only the tests that use it fail."""
    path.write_text(_with_updated_imports(path.read_text()))


@cache  # releases have many files in common
def _with_updated_imports(source: str) -> str:
    for pattern, replacement in _RENAMED.items():
        source = re.sub(pattern, replacement, source)
    source = _PATCHED_NAME.sub(lambda match: f'setattr("{_home(match[1], match[2]) or match[1]}.{match[2]}"', source)
    if "from logmq." not in source:
        return source

    lines = source.split("\n")
    for node in reversed(ast.parse(source).body):
        if isinstance(node, ast.ImportFrom) and node.module.startswith("logmq.") and node.module not in PUBLIC_MODULES:
            homes = {ast.unparse(alias): _home(node.module, alias.name) for alias in node.names}
            lines[node.lineno - 1 : node.end_lineno] = [
                f"from {home} import {name}" for name, home in homes.items() if home
            ]
    return "\n".join(lines)


@cache
def _home(module: str, name: str) -> str | None:
    """The module that has a name today: the same file, perhaps in a subpackage, or else the nearest that defines it."""
    if module in _definitions()[name]:  # Django's models cannot be imported outside a project
        return module
    package, _, own_name = module.rpartition(".")
    in_subpackages = [f"{one}.{own_name}" for one in _definitions()[own_name] if one.startswith(f"{package}.")]
    for home in [module, *in_subpackages]:
        with suppress(ModuleNotFoundError):
            if hasattr(import_module(home), name) and hasattr(import_module(home), "__file__"):  # see `pickled_in`
                return home
    nearest = get_close_matches(module, _definitions()[name], n=1, cutoff=0)
    return nearest[0] if nearest else None


@cache
def _definitions() -> dict[str, list[str]]:
    modules = defaultdict(list)
    for path in sorted((ROOT / "src").rglob("*.py")):
        module = ".".join(path.relative_to(ROOT / "src").with_suffix("").parts).removesuffix(".__init__")
        package, _, own_name = module.rpartition(".")
        modules[own_name].append(package)
        for name in re.findall(r"^(?:class |def |async def )?(\w+)(?:[(:]| =)", path.read_text(), re.MULTILINE):
            modules[name].append(module)
    return modules
