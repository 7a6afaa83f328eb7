"""The checker with its real worker processes: levels, limits, and what happens to the processes."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from tests.support.moved_time import skip_time, skip_until, standing_time
from tests.support.waiting import turns
from tests.unit.schemas.verdicts import source

from logmq.schemas import (
    LEVELS,
    CheckerUnavailable,
    InvalidSchema,
    MissingExtra,
    SchemaChecker,
    SchemaTooComplex,
    SchemaTooLarge,
    Source,
    workers,
)
from logmq.schemas.limits import DEPTH_MAX

INT, LONG, STRING = (Source("AVRO", f'"{name}"') for name in ("int", "long", "string"))


@pytest.fixture
async def checker() -> AsyncIterator[SchemaChecker]:
    checker = SchemaChecker()
    yield checker
    await checker.close()


def processes(checker: SchemaChecker) -> list[subprocess.Popen[bytes]]:
    return [worker._process for worker in checker._workers._all]


def exploding_check(checker: SchemaChecker) -> asyncio.Task[list[str]]:
    """The old schema has 2 to the power of 40 combinations of alternatives."""
    old = source("JSON", {"allOf": [{"anyOf": [{"minimum": n}, {"maximum": -n}]} for n in range(40)]})
    return asyncio.create_task(checker.check(source("JSON", {"type": "number"}), [(1, old)], "BACKWARD"))


async def test_levels_choose_the_direction_and_the_versions(checker: SchemaChecker) -> None:
    async def refusing(new: Source, *earlier: Source) -> set[str]:
        return {level for level in LEVELS if await checker.check(new, list(enumerate(earlier, 1)), level)}

    assert await refusing(INT) == await refusing(INT, INT) == set()
    assert await refusing(INT, LONG) == {"BACKWARD", "BACKWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"}
    assert await refusing(LONG, INT) == {"FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"}
    assert await refusing(INT, LONG, INT) == {"BACKWARD_TRANSITIVE", "FULL_TRANSITIVE"}
    assert await refusing(LONG, INT, LONG) == {"FORWARD_TRANSITIVE", "FULL_TRANSITIVE"}
    assert await refusing(INT, Source("JSON", "{}")) == set(LEVELS) - {"NONE"}
    assert await checker.check(INT, [(3, STRING), (5, LONG), (8, INT)], "FULL_TRANSITIVE") == [
        "TYPE_MISMATCH: the reader's int cannot read long (reader: the new schema, writer: version 5)"
    ]


async def test_concurrent_calls_get_their_own_answers(checker: SchemaChecker) -> None:
    """Also those that are larger than a socket's buffer, and those that fail."""
    texts = [f'{{"title":"{"x" * size}"}}' for size in (900_000, *range(20))]
    *found, error = await asyncio.gather(
        *(checker.parse(Source("JSON", text)) for text in [*texts, "{"]), return_exceptions=True
    )
    assert [each.canonical for each in found] == texts
    assert type(error) is InvalidSchema


async def test_schemas_past_a_limit_start_no_process(checker: SchemaChecker) -> None:
    for schema, reason in (
        (Source("AVRO", "é" * 500_001), "has 1000002 bytes; the limit is 1000000"),
        (Source("AVRO", "", (("a", ""),) * 1001), "refers to 1001 others"),
        (Source("AVRO", "", (("", "x" * 900_000),) * 5), "4500000 bytes together"),
    ):
        with pytest.raises(SchemaTooLarge, match=reason):
            await checker.parse(schema)
    with pytest.raises(InvalidSchema, match="not valid Unicode"):
        await checker.parse(Source("AVRO", "\ud800"))
    assert not processes(checker)


async def test_the_deepest_schemas_are_compared_and_longer_chains_are_refused(checker: SchemaChecker) -> None:
    for kind, leaves in (("AVRO", ("long", "int")), ("JSON", (True, False))):
        old, new = leaves
        for _ in range(DEPTH_MAX):
            old, new = ({"type": "array", "items": each} for each in (old, new))
        (message,) = await checker.check(source(kind, new), [(1, source(kind, old))], "BACKWARD")
        assert "[]" * DEPTH_MAX in message

    def chain(last: Any) -> Source:
        links = [{"items": {"$ref": f"#/links/{index + 1}"}} for index in range(1500)]
        return source("JSON", {"$ref": "#/links/0", "links": [*links, last]})

    with pytest.raises(SchemaTooComplex, match="too long a chain"):
        await checker.check(chain(False), [(1, chain(True))], "BACKWARD")


@pytest.mark.slow
async def test_work_that_explodes_is_cut_off(checker: SchemaChecker) -> None:
    with pytest.raises(SchemaTooComplex, match="cut off after 10 seconds"):
        await exploding_check(checker)
    assert (await checker.parse(INT)).canonical == '"int"'


async def parse_beside_busy_workers(checker: SchemaChecker) -> str:
    with standing_time():
        parsing = asyncio.create_task(checker.parse(INT))
        await turns()
        skip_time(workers.BUSY_WORKER_WAIT_S)
        return (await parsing).canonical


async def test_a_slow_check_holds_up_nobody_and_ends_when_it_is_cancelled(checker: SchemaChecker) -> None:
    slow = exploding_check(checker)
    await asyncio.sleep(0)
    (busy,) = processes(checker)
    assert await parse_beside_busy_workers(checker) == '"int"'
    assert slow.cancel()
    await asyncio.wait([slow])
    assert busy.returncode == -signal.SIGKILL


async def test_slow_checks_leave_a_worker_for_the_others(
    checker: SchemaChecker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(workers, "WORKERS_MAX", 2)
    checker._workers._slow_calls = asyncio.Semaphore(1)
    slow = [exploding_check(checker) for _ in range(3)]
    await skip_until(lambda: len(checker._workers._slow_calls._waiters or ()) == 2, 0.5)
    assert await parse_beside_busy_workers(checker) == '"int"'
    assert not any(each.done() for each in slow)
    await checker.close()
    assert [type(each) for each in await asyncio.gather(*slow, return_exceptions=True)] == [CheckerUnavailable] * 3


async def test_a_mismatch_in_a_much_used_avro_type_is_reported_once(checker: SchemaChecker) -> None:
    """There are 2 to the power of 60 paths to it."""

    def nested(kind: Any) -> Source:
        for level in range(60):
            fields = [{"name": "a", "type": kind}, {"name": "b", "type": f"N{level - 1}" if level else "int"}]
            kind = {"type": "record", "name": f"N{level}", "fields": fields}
        return source("AVRO", kind)

    (message,) = await checker.check(nested("int"), [(1, nested("long"))], "BACKWARD")
    assert message.startswith("TYPE_MISMATCH at N59" + ".a" * 60)


async def test_closing_fails_running_and_waiting_calls(checker: SchemaChecker) -> None:
    calls = [exploding_check(checker), exploding_check(checker)]
    await asyncio.sleep(0)
    await checker.close()
    errors = await asyncio.gather(*calls, checker.parse(INT), return_exceptions=True)
    assert [type(each) for each in errors] == [CheckerUnavailable] * 3
    assert not processes(checker)


async def test_a_worker_that_was_killed_or_idle_is_replaced(checker: SchemaChecker) -> None:
    await checker.parse(INT)
    (first,) = processes(checker)
    first.kill()
    first.wait()
    assert (await checker.parse(LONG)).canonical == '"long"'
    (second,) = processes(checker)
    skip_time(workers.WORKER_IDLE_S)
    await asyncio.to_thread(second.wait)
    assert not processes(checker)


async def test_a_missing_library_is_named(
    checker: SchemaChecker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The worker has the program's `sys.path`."""
    (tmp_path / "avro.py").write_text("raise ModuleNotFoundError(name='avro')")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(MissingExtra, match=r"\(cannot import 'avro'\).*the extra 'registry'"):
        await checker.parse(INT)


async def test_a_worker_that_cannot_start_is_reported(checker: SchemaChecker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/nonexistent/python")
    with pytest.raises(CheckerUnavailable, match="cannot start"):
        await checker.parse(INT)


async def test_python_is_found_in_a_server_that_embeds_it(
    checker: SchemaChecker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", "/nonexistent/uwsgi")
    assert (await checker.parse(INT)).canonical == '"int"'


PROGRAM = """
import json, os, posix, sys, urllib.request
import logmq
print("started", flush=True)
broker = logmq.Broker(sys.argv[1], port=0)
request = urllib.request.Request(
    broker.registry_url + "/subjects/a/versions", b'{"schema": "\\\\"int\\\\""}', {"Content-Type": "application/json"}
)
print(json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request))["id"], flush=True)
if os.fork() == 0:
    posix.close(1), posix.close(2), sys.stdin.read()
os._exit(0)
"""


@pytest.mark.parametrize("prelude", ["", "from gevent import monkey; monkey.patch_all()"], ids=["threads", "gevent"])
@pytest.mark.slow
def test_the_worker_ends_with_a_program_that_forks_and_does_not_close(prelude: str, tmp_path: Path) -> None:
    """The program has no `__main__` guard, and runs only once. Its standard error ends when the worker has ended."""
    (tmp_path / "program.py").write_text(prelude + PROGRAM)
    command = [sys.executable, "-W", "ignore", tmp_path / "program.py", tmp_path / "data"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as program:
        assert program.stdout.read().split() == [b"started", b"1"]
