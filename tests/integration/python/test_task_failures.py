"""A bad release is found, and only its failures are retried, in Python and in the shell."""

from __future__ import annotations

import io
import json
import sys
from datetime import timedelta

import click
import pytest
from tests.unit.cli.logmq_command import logmq as command

import logmq
import logmq.testing


class Terminal(io.StringIO):
    """Standard input, on which the user answers once `meanwhile` has happened."""

    def __init__(self, answer: str, meanwhile=lambda: None) -> None:
        super().__init__(answer)
        self._meanwhile = meanwhile

    def isatty(self) -> bool:
        return True

    def readline(self, *arguments) -> str:
        self._meanwhile()
        return super().readline(*arguments)


@pytest.fixture
def shop():
    """The application `shop`, whose release v2 has failed three jobs, and v1 one."""
    with logmq.testing.Broker() as broker, logmq.Client(broker.address, application="shop") as mq:

        @mq.task(name="shop.charge", max_attempts=1)
        def charge(order: dict) -> int:
            if order.get("card") == "stolen":
                raise PermissionError("the bank says no \x1b[2J" + " very" * 50)
            return order["cents"]

        for release, bad_orders in ("v1", [{"card": "stolen"}]), ("v2", [{"number": number} for number in range(3)]):
            for order in {"cents": 1}, *bad_orders:
                charge.enqueue(order)
            mq.work(timeout=0, release=release)
        yield broker, mq, charge


@pytest.fixture
def shell(shop, capsys):
    def output_of(*words, code=0):
        capsys.readouterr()
        assert command("task", *words, "--application", "shop", "--server", shop[0].address) == code
        return "".join(capsys.readouterr())

    return output_of


def test_python_groups_failures_and_retries_those_of_a_release(shop):
    _, mq, _ = shop
    new, old = mq.list_failures(since=timedelta(hours=1))
    assert (new.task, new.exception, new.count, new.releases) == ("shop.charge", "KeyError", 3, {"v2": 3})
    assert new.place.startswith("test_task_failures.py:")
    assert new.example.error.startswith("KeyError: 'cents'\nTraceback")
    assert mq.list_failures(release="v1") == [old]
    assert len(mq.search_jobs(failure=new.id)) == len(mq.search_jobs("keyerror")) == 3
    assert [job.state for job in mq.search_jobs(release="v1", state="done")] == ["done"]

    assert mq.retry_jobs(release="v2", dry_run=True) == mq.retry_jobs(release="v2") == 3
    assert mq.cancel_jobs("shop.charge", words='"number":1') == 1
    assert mq.cancel_jobs(failure=old.id) == 1
    assert mq.list_failures() == []
    with pytest.raises(TypeError, match="needs a task, or a filter"):
        mq.cancel_jobs(release=None)
    with pytest.raises(TypeError, match="has no argument 'state'"):
        mq.cancel_jobs("shop.charge", state="failed")


def test_the_shell_shows_groups_and_releases_in_80_columns(shell):
    text = shell("failures")
    assert max(map(len, text.splitlines())) <= 80
    assert "\x1b" not in text
    assert "3 jobs of shop.charge\n  error    KeyError: 'cents'\n  at       test_task_failures.py:" in text
    rows = [line.split() for line in text.splitlines() if line.startswith("v")]
    assert [[row[0], *row[-3:]] for row in rows] == [["v2", "4", "75.0%", "3"], ["v1", "2", "50.0%", "1"]]
    assert [one["count"] for one in json.loads(shell("failures", "--release=v1", "--format=json"))] == [1]

    assert "listed 1 of 2 groups" in shell("failures", "--limit=1")
    assert "stopped after 2 jobs" in shell("jobs", "KeyError", "--limit=2")
    assert "stopped" not in shell("jobs", "KeyError")


def test_a_narrow_terminal_gets_whole_names_and_uuids(shop, shell, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    listed, found = click.unstyle(shell("list")), click.unstyle(shell("jobs", "bank"))

    assert listed.splitlines()[1].split()[:4] == ["shop.charge", "2", "0", "4"]
    assert found.startswith(f"{shop[1].search_jobs('bank')[0].uuid}  failed")
    assert max(map(len, (listed + found).splitlines())) <= 80


def test_the_shell_asks_with_a_count_and_leaves_later_failures_alone(shop, shell, monkeypatch):
    _, mq, charge = shop
    assert shell("retry", "--release=v2", "--dry-run") == "3\n"
    assert "cannot ask about 3 jobs" in shell("retry", "--release=v2", code=2)
    assert "name a task or a job" in shell("cancel", "--yes", code=2)
    monkeypatch.setattr(sys, "stdin", Terminal("n\n"))
    assert "Permanently delete 1 job (failed)?" in shell("cancel", "--search=bank", "--state=failed", code=1)

    def fail_another():
        charge.enqueue({})
        mq.work(timeout=0, release="v2")

    monkeypatch.setattr(sys, "stdin", Terminal("y\n", fail_another))
    text = shell("retry", "--release=v2")
    assert "Retry 3 jobs (failed)?" in text
    assert text.endswith("3 jobs made ready\n")
    assert sorted([str(group.releases) for group in mq.list_failures()]) == ["{'v1': 1}", "{'v2': 1}"]


def test_a_search_finds_the_runs_of_a_schedule(shop, shell):
    broker, mq, _ = shop
    topic = "shop.queue.default"
    for name, order in ("good", {"cents": 1}), ("bad", {}):
        mq.topic(topic, type=dict).schedule(name, {"task": "shop.charge", "args": [order]}, every=timedelta(days=300))
        assert command("schedule", "run", topic, name, "--server", broker.address) == 0
    mq.work(timeout=0)

    assert [job.state for job in mq.search_jobs(schedule="good")] == ["done"]
    assert [job["state"] for job in json.loads(shell("jobs", "--schedule=bad", "--format=json"))] == ["failed"]
