"""The lint for other packages' private names, and whether those that LogMQ uses still exist."""

import re
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.lint.private_names import ALLOWED, foreign_uses

OWNERS = {
    "_bootstrap": "multiprocessing.process",
    "_connection_pools": "django.db.backends.postgresql.base",
    "_creator": "sqlalchemy.pool.base",
    "_daemonic": "threading",
    "_default_executor": "asyncio.base_events",
    "_ensure_not_eager": "celery.backends.base",
    "_enter_task": "asyncio.tasks",
    "_exit_function": "multiprocessing.util",
    "_forget": "celery.backends.base",
    "_from_testcase": "django.db.transaction",
    "_instrument": "opentelemetry.instrumentation.instrumentor",
    "_uninstrument": "opentelemetry.instrumentation.instrumentor",
    "_inheriting": "multiprocessing.spawn",
    "_interrupt_count": "asyncio.runners",
    "_leave_task": "asyncio.tasks",
    "_log_destroy_pending": "asyncio.tasks",
    "_max_workers": "concurrent.futures.thread",
    "_maybe_set_cache": "celery.result",
    "_on_connect_isolation_level": "sqlalchemy.engine.default",
    "_parent_pid": "multiprocessing.process",
    "_recycle": "sqlalchemy.pool.base",
    "_register_atexit": "threading",
    "_registered_with_atexit": "weakref",
    "_registry": "weakref",
    "_return_value": "django.tasks.base",
    "_set_running_loop": "asyncio.events",
    "_should_upgrade": "uvicorn.protocols.http.httptools_impl",
    "_sock": "asyncio.trsock",
    "_TestState": "django.test.utils",
    "_thread_name_prefix": "concurrent.futures.thread",
    "_threads_queues": "concurrent.futures.thread",
    "_threads_wakeups": "concurrent.futures.process",
    "_create_worker_context": "concurrent.futures.thread",
    "_thread_shutdown": "threading",
}
"""The module whose code has each name. Many are attributes of instances, or are read with a default."""


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("import _ssl", ["_ssl"]),
        ("from celery._state import get_current_app", ["_state"]),
        ("from threading import _active", ["_active"]),
        ("import threading\n_active = threading._active", ["_active"]),
        ("def f(task): return task._state", ["_state"]),
        ("def f(task): return getattr(task, '_state', None)", ["_state"]),
        ("def f(build): return build(_cached=False)", ["_cached"]),
        ("from kombu import Queue\nclass Ours(Queue):\n  def _create_queue(self): pass", ["_create_queue"]),
        ("from logmq.api import _x\nclass A:\n  def _f(self): self._g = 1\nA()._f()._g._replace().__doc__", []),
    ],
)
def test_the_lint_finds_only_other_packages_names(source: str, names: list[str]) -> None:
    assert [use.name for use in foreign_uses({"a.py": source})] == names


@pytest.mark.parametrize("name", OWNERS)
def test_a_private_name_is_still_in_use_in_its_package(name: str) -> None:
    package, *rest = OWNERS[name].split(".")
    spec = find_spec(package)  # importing the module itself would take long
    path = Path(spec.submodule_search_locations[0], *rest).with_suffix(".py") if rest else Path(spec.origin)
    assert re.search(rf"\b{name}\b", path.read_text("utf-8"))


def test_every_allowed_name_is_guarded() -> None:
    """The others fail loudly: imports, and the functions that each forked child calls."""
    others = {"_protobuf", "_socket", "_clear", "_run_exitfuncs"}
    others |= {"_use_prebuilt"}  # of compiled code; tests/unit/api/test_task_library_types.py fails without it
    others |= {
        "_ALL_BROKERS_DOWN",
        "_AUTHENTICATION",
        "_PARTITION_EOF",
        "_SSL",
        "_UNSUPPORTED_FEATURE",
    }  # of KafkaError
    others |= {"_usock"}  # of pg8000, which the tests do not install
    others |= {"_ConnectionRecord__pool"}  # it is not spelled out; tests/integration/databases fails without it
    others |= {"_Session__binds", "_ShardedSession__shards"}  # likewise, with tests/integration/outbox/test_sessions.py
    assert {name for names, _ in ALLOWED.values() for name in names} == {*OWNERS, *others}
