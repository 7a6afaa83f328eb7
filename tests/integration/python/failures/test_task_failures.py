"""A bad release is found, and only its failures are retried, in Python and in the shell."""

import io
import json
import re
import sys
from datetime import timedelta

import click
import pytest
from tests.unit.cli.logmq_command import logmq as command

import logmq
import logmq.testing
from logmq.broker.queues.records import summaries
from logmq.broker.queues.tools import admin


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


@pytest.fixture(autouse=True)
def _complete_counts(monkeypatch):
    """The broker counts the jobs that have just ended, however long it takes to store and read their records."""
    monkeypatch.setattr("logmq.broker.queues.records.result_mover._MOVE_WAIT_S", 60)
    monkeypatch.setattr(admin, "JOB_SEARCH_TIME_S", 60)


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
    assert "3 jobs of shop.charge, new in v2\n  error    KeyError at test_task_failures.py:" in text
    assert re.search(r"\n  example  [0-9a-f-]{36} KeyError: 'cents'\n", text)
    rows = [line.split() for line in text.splitlines() if line.startswith("v")]
    assert [[row[0], *row[-4:]] for row in rows] == [["v2", "4", "0", "75.0%", "3"], ["v1", "2", "0", "50.0%", "1"]]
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
    failures = click.unstyle(shell("failures"))
    assert failures.index("1 job of shop.charge") < failures.index("3 jobs of shop.charge")


def test_the_shell_asks_with_a_count_and_leaves_later_failures_alone(shop, shell, monkeypatch):
    _, mq, charge = shop
    assert shell("retry", "--release=v2", "--dry-run") == "3\n"
    assert "cannot ask about 3 jobs" in shell("retry", "--release=v2", code=2)
    assert "name a task or a job" in shell("cancel", "--yes", code=2)
    monkeypatch.setattr(sys, "stdin", Terminal("n\n"))
    question = shell("cancel", "--search=bank", "--state=failed", code=1)
    assert "Permanently delete 1 job (failed; search bank)?" in question

    def fail_another():
        charge.enqueue({})
        mq.work(timeout=0, release="v2")

    monkeypatch.setattr(sys, "stdin", Terminal("y\n", fail_another))
    text = shell("retry", "--release=v2")
    assert "Retry 3 jobs (failed; release v2)?" in text
    assert text.splitlines()[0].endswith("3 jobs made ready")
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


def suggested(text: str) -> list[str]:
    """The arguments of the last command that the output suggests, which must name the application."""
    words = [line.split() for line in text.splitlines() if line.startswith("  logmq task ")][-1]
    assert words[-2:] == ["--application", "shop"]
    return words[2:-2]


def test_only_the_groups_that_are_new_in_a_release_are_retried(shop, shell):
    _, mq, charge = shop
    charge.enqueue({"card": "stolen"})
    mq.work(timeout=0, release="v2")
    assert [group.new_in for group in mq.list_failures(release="v2")] == ["v2", None]

    text = shell("failures", "--release=v2")
    assert text.count("new in v2\n") == 1
    assert re.search(r"\nv1 .* 50.0% +1\n", text)
    assert shell(*suggested(text), "--yes").splitlines()[0] == "3 jobs made ready"
    assert [group.exception for group in mq.list_failures()] == ["PermissionError"]


def test_several_failures_are_accepted_and_other_repeated_filters_are_refused(shop, shell):
    _, mq, _ = shop
    ids = [group.id for group in mq.list_failures()]
    assert shell("retry", "--failure", ids[0], "--failure", ids[1], "--dry-run") == "4\n"
    assert mq.retry_jobs(failure=ids, dry_run=True) == len(mq.search_jobs(failure=ids)) == 4
    with pytest.raises(ValueError, match="at least one group"):
        mq.cancel_jobs("shop.charge", failure=[])

    for name in "--release", "--schedule", "--search", "--since", "--until":
        assert f"{name} can be given only once" in shell("retry", name, "1h", name, "2h", "--yes", code=2)
    assert "only once" in shell("failures", "--task=a", "--task=b", code=2)
    assert "shop.charge" in shell("jobs", "--task=a", "--task=shop.charge", "--since=1h", "--since=2h")


def test_a_bad_release_shows_while_its_jobs_have_attempts_left(shop, shell):
    _, mq, _ = shop
    assert "4 jobs failed in application shop" in shell("failures")
    mq.cancel_jobs("shop.charge", "failed")
    assert "application shop has no failed jobs" in shell("failures")

    @mq.task(name="shop.pay", backoff=600)
    def pay() -> None:
        raise LookupError("currency")

    job = pay.enqueue()
    pay.using(delay=600).enqueue()
    mq.work(timeout=0, release="v3")

    text = shell("failures")
    assert re.search(r"\nv3 .* 1 +1 +100.0% +0\n", text)
    assert "retried in the last 24 hours: 1 of 7" in text
    assert "release: v3" in shell("job", job.uuid)
    assert job.uuid in shell(*suggested(shell("jobs", "--release=v3")))
    for words in ("jobs",), ("retry", "--yes"):
        assert "--state delayed --search" in shell(*words, "--release=v3", "--state=delayed", code=1)
    assert (
        shell(*suggested(text.replace("search ERROR", "search LookupError")), "--yes").splitlines()[0]
        == "1 job made ready"
    )


def test_a_retry_says_how_to_retry_the_children_that_stay_failed(shop, shell):
    _, mq, charge = shop
    child = charge.using(after=charge.enqueue({})).enqueue({"cents": 1})
    mq.work(timeout=0, release="v3")
    with pytest.raises(logmq.TaskFailed):
        child.result(timeout=30)

    text = shell("retry", "--release=v3", "--yes")
    assert "still failed: 1 job that never ran" in text
    assert shell(*suggested(text), "--yes").splitlines()[0] == "1 job retried"
    assert child.status().state == "waiting"


def test_failures_mention_the_jobs_of_a_task_that_no_worker_has(shop, shell):
    _, mq, charge = shop
    mq.remote_task("shop.ghost").enqueue()
    charge.enqueue({"cents": 1})
    mq.work(timeout=0)
    assert "a worker that has their task, or other code: 1 job" in shell("failures")


def test_failures_have_all_releases_right_after_a_restart(shop, shell, monkeypatch):
    broker, mq, charge = shop
    for release in "v3", "v4", "v5":
        mq.enqueue_many([charge.bind({"cents": 1})] * 50)
        mq.work(timeout=0, release=release)
        mq.list_tasks()  # waits until the records are in their topic
    broker.restart()
    monkeypatch.setattr(admin, "JOB_SEARCH_TIME_S", 0)
    monkeypatch.setattr(summaries, "READ_SIZE", 1)
    assert re.search(r"\nv5 .* 50 +0 +0.0% +0\n", shell("failures"))
