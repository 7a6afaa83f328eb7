"""Refuses other packages' private names in src, except those listed here. `make lint` runs it.

Ruff's rules cannot tell those from the private names that LogMQ's own modules share. Here a name is another package's
if it is imported from one, is an attribute of such an import, or is defined nowhere in src. A private method that
nothing in src calls, or that calls itself on a base class of another package, overrides one.
"""

import ast
import gc
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

SOURCE = Path(__file__).parents[2] / "src" / "logmq"

DOCUMENTED = {
    *("_asdict", "_fields", "_make", "_replace"),  # of named tuples
    *("_current_frames", "_exit", "_getframe", "_thread"),
}
"""These are part of Python's public interface, despite their underscore."""

ALLOWED = {
    "broker/migration/from_kafka/fetching.py": ({"_PARTITION_EOF"}, "the public name of an error code of librdkafka"),
    "broker/migration/from_kafka/admin.py": (
        {"_ALL_BROKERS_DOWN", "_AUTHENTICATION", "_SSL", "_UNSUPPORTED_FEATURE"},
        "the public names of error codes of librdkafka",
    ),
    "api/outbox/liveness.py": ({"_sock", "_socket", "_usock"}, "these drivers have no public way to their socket"),
    "api/codec/annotated/adapters.py": (
        {"_use_prebuilt"},
        "pydantic would ignore the corrected schema of a model",
    ),
    "api/waiting.py": (
        {"_log_destroy_pending", "_interrupt_count"},
        "asyncio would log a task that outlives its loop, and only its runner tells Ctrl-C from a cancellation",
    ),
    "api/session/process.py": ({"_inheriting"}, "nothing else tells that a child still imports the main module"),
    "api/worker/databases/django/__init__.py": (
        {"_TestState"},
        "nothing else tells for certain that Django is running tests",
    ),
    "api/worker/databases/django/connections.py": (
        {"_connection_pools", "_from_testcase"},
        "`close_pool` would end the parent's sessions, and nothing else tells a test's transaction from a job's",
    ),
    "api/worker/databases/drivers.py": (
        {"_sock"},
        "PyMySQL has no public way to its socket",
    ),
    "api/worker/databases/engines.py": (
        {"_ConnectionRecord__pool", "_creator"},
        "nothing else tells the pool of a connection",
    ),
    "api/worker/databases/transactions.py": (
        {"_on_connect_isolation_level"},
        "nothing else tells, for every driver, that an engine was created with AUTOCOMMIT",
    ),
    "api/worker/slots/process/forks.py": (
        {
            *("_bootstrap", "_exit_function", "_parent_pid"),
            *("_clear", "_run_exitfuncs", "_registry", "_registered_with_atexit"),
        },
        "makes a fork a child of multiprocessing that runs only its own exit handlers",
    ),
    "api/worker/slots/pools.py": (
        {"_daemonic", "_register_atexit", "_thread_shutdown", "_threads_queues", "_threads_wakeups"},
        "only with abandon_pools: the exit cannot otherwise skip a running thread of a pool",
    ),
    "api/worker/slots/to_thread.py": (
        {"_default_executor", "_create_worker_context", "_max_workers", "_thread_name_prefix"},
        "nothing else tells whether the program has given its event loop a pool of its own",
    ),
    "celery/backend.py": ({"_ensure_not_eager", "_forget", "_maybe_set_cache"}, "Celery's own backends use these"),
    "client/connecting.py": ({"_sock"}, "closes a socket whose event loop has been closed"),
    "django/backend.py": ({"_return_value"}, "Django's own backends set a task's result in this way"),
    "embedded/forks.py": ({"_socket"}, "gevent leaves it alone"),
    "embedded/loop.py": (
        {"_set_running_loop", "_enter_task", "_leave_task"},
        "under gevent, several event loops take turns on one thread",
    ),
    "opentelemetry/instrumentor.py": ({"_instrument", "_uninstrument"}, "every instrumentor has to define these"),
    "protocols/http/connection/connection.py": ({"_should_upgrade"}, "must agree with uvicorn about an upgrade"),
    "sqlalchemy/binds.py": (
        {"_Session__binds", "_ShardedSession__shards"},
        "nothing else lists the shards of a session, or before SQLAlchemy 2.1 its binds",
    ),
    "sqlalchemy/connection.py": ({"_recycle"}, "nothing else tells an engine's `pool_recycle`"),
    "storage/cluster/services/etcd.py": ({"_protobuf"}, "etcd3aio has no builder for comparing a revision"),
    "storage/cluster/services/etcd_nodes.py": ({"_protobuf"}, "etcd3aio does not export the messages of a watch"),
    "storage/cluster/services/etcd_presence.py": ({"_protobuf"}, "etcd3aio has no builder for this comparison"),
}
"""By file, the names for which there is no public way, and why. tests/unit/test_private_names.py guards each."""

_OTHER_NODES = (ast.Import, ast.ImportFrom, ast.Call, ast.keyword, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
_BY_NAME = {"getattr", "hasattr", "setattr", "delattr", "__setattr__"}


class Use(NamedTuple):
    """One place with a private name."""

    file: str
    line: int
    name: str


def foreign_uses(sources: Mapping[str, str]) -> list[Use]:
    """All uses of other packages' private names in these files, except the documented ones."""
    trees = {file: list(filter(_may_be_relevant, ast.walk(ast.parse(text)))) for file, text in sources.items()}
    everything = [node for nodes in trees.values() for node in nodes]
    defined = {name for node in everything for name in _defined_by(node)}
    mentioned = {node.attr for node in everything if isinstance(node, ast.Attribute)}
    mentioned |= {node.id for node in everything if isinstance(node, ast.Name)}

    uses = []
    for file, nodes in trees.items():
        imported = {name for node in nodes for name in _bound_by_foreign_import(node)}
        for node in nodes:
            names = _foreign_names(node, imported, defined, mentioned)
            uses += [Use(file, node.lineno, name) for name in names if _is_private(name) and name not in DOCUMENTED]
    return uses


def _may_be_relevant(node: ast.AST) -> bool:
    """Leaving the other nodes out early makes the check much faster."""
    if isinstance(node, ast.Name):
        return _is_private(node.id)
    if isinstance(node, ast.Attribute):
        return _is_private(node.attr)
    return isinstance(node, _OTHER_NODES)


def _is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("_")


def _defined_by(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name) | ast.Name(name, ast.Store()):
            yield name
        case ast.Attribute(ast.Name("self" | "cls"), name, ast.Store()):
            yield name


def _bound_by_foreign_import(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Import | ast.ImportFrom):
        for alias in node.names:
            if _imported_path(node, alias)[0] != "logmq":
                yield alias.asname or alias.name.partition(".")[0]


def _imported_path(node: ast.Import | ast.ImportFrom, alias: ast.alias) -> list[str]:
    return (f"{node.module}.{alias.name}" if isinstance(node, ast.ImportFrom) else alias.name).split(".")


def _foreign_names(node: ast.AST, imported: set[str], defined: set[str], mentioned: set[str]) -> Iterator[str]:
    match node:
        case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
            paths = [_imported_path(node, alias) for alias in aliases]
            yield from {name for path in paths if path[0] != "logmq" for name in path}
        case ast.Attribute(owner, name) if name not in defined or _root(owner) in imported:
            yield name
        case ast.Call(ast.Name(function) | ast.Attribute(attr=function), [owner, ast.Constant(str(name)), *_]):
            if function in _BY_NAME and (name not in defined or _root(owner) in imported):
                yield name
        case ast.keyword(str(name)) if name not in defined:
            yield name
        case ast.ClassDef(bases=bases, body=body) if any(_root(base) in imported for base in bases):
            has_only_foreign_bases = all(_root(base) in imported for base in bases)
            for method in body:
                if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef) and _is_private(method.name):
                    calls_base = has_only_foreign_bases and f"super().{method.name}(" in ast.unparse(method)
                    if calls_base or method.name not in mentioned:
                        yield method.name


def _root(node: ast.expr) -> str | None:
    """The `a` of `a.b.c`."""
    while isinstance(node, ast.Attribute):
        node = node.value
    return node.id if isinstance(node, ast.Name) else None


def main() -> int:
    """Print the uses that are not listed, and the entries that are not used."""
    uses = foreign_uses({path.relative_to(SOURCE).as_posix(): path.read_text("utf-8") for path in SOURCE.rglob("*.py")})
    allowed = {(file, name) for file, (names, _) in ALLOWED.items() for name in names}
    problems = [
        f"src/logmq/{file}:{line}: {name} is private to another package; find a public way, or list it in {__file__}"
        for file, line, name in uses
        if (file, name) not in allowed
    ]
    unused = allowed - {(use.file, use.name) for use in uses}
    problems += [f"{file} no longer uses {name}; delete it from {__file__}" for file, name in unused]
    for problem in sorted(problems):
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    gc.disable()  # syntax trees have no cycles, and searching them for some would take most of the time
    sys.exit(main())
