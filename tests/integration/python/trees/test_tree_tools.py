"""Trees in HTTP, in the command line and in searches."""

import json
import re

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq as command


@pytest.fixture
def output_of(mq, capsys):
    def run(*words, code=0):
        assert command("task", *words, "--server", mq.address) == code
        return capsys.readouterr()

    return run


@pytest.fixture
def divide(mq):
    return mq.task(name="divide", max_attempts=1)(lambda number: 1 // number)


@pytest.fixture
def new_tree(mq, divide):
    """A function that makes a tree with a member that is done, a failed one and a delayed one, besides its root."""

    @mq.task(name="parent")
    def parent() -> list[str]:
        return [job.uuid for job in (divide.enqueue(1), divide.enqueue(0), divide.using(delay=3600).enqueue(1))]

    def new():
        root = parent.using(tree=True).enqueue()
        mq.work(timeout=0)
        return root.uuid, *root.result(0)

    return new


def test_http_shows_retries_and_cancels_a_tree(mq, new_tree):
    root, done, _, _ = new_tree()
    with httpx2.Client(base_url=f"http://{mq.address}/groups/tasks", verify=False, timeout=90) as http:
        tree = http.get(f"/trees/{root}").json()
        assert http.get("/trees").json()["trees"][0]["root"] == root
        assert tree.pop("waits_for").startswith("a job of divide in the queue default: it is delayed until ")
        assert tree.pop("enqueued_ms") > 0
        assert tree == {
            "root": root, "state": "running", "total": 4, "pending": 1, "running": 0, "done": 2, "failed": 1,
            "cancelled": 0, "expired": 0, "exact": True, "ended_ms": None,
            "topics": ["tasks.queue.default"], "task": "parent", "arguments": "", "retryable": 1,
        }  # fmt: skip
        member = http.get(f"/jobs/{done}").json()
        assert (member["tree"], member["enqueued_by"], member["ended"]["tree"]) == (root, root, root)

        retry = {"headers": {"Idempotency-Key": "once"}}
        assert http.post(f"/trees/{root}/retry", **retry).json() == {"count": 1}
        mq.work(timeout=0)
        assert http.post(f"/trees/{root}/retry", **retry).json() == {"count": 1}
        assert http.get(f"/trees/{root}").json()["failed"] == 1  # the repeated request has changed nothing

        assert http.post(f"/trees/{root}/cancel").json()["state"] in {"cancelling", "cancelled"}
        assert http.get(f"/trees/{root}?timeout_ms=60000").json()["state"] == "cancelled"
        assert [http.get(f"/trees/{name}").status_code for name in (done, "0-17")] == [404, 400]


def test_the_command_shows_retries_and_cancels_a_tree(mq, new_tree, output_of):
    root, done, _, _ = new_tree()
    shown = output_of("tree", root)
    assert [line.split() for line in shown.out.splitlines()][:2] == [
        ["STATE", "TOTAL", "PENDING", "RUNNING", "DONE", "FAILED", "CANCELLED", "EXPIRED"],
        ["running", "4", "1", "0", "2", "1", "0", "0"],
    ]
    assert f"--tree {root} --state failed" in shown.out + shown.err
    assert f"tree: {root}\nenqueued by: {root}\n" in output_of("job", done).out
    assert "has not ended within 0 s" in output_of("tree", root, "--wait", "--timeout=0", code=124).err

    retried = output_of("tree", root, "--retry", "--format=json")
    assert (json.loads(retried.out)["pending"], retried.err) == (2, "retried 1 job\n")
    assert output_of("tree", root, "--cancel", "--wait", code=5).out.splitlines()[1].split()[0] == "cancelled"
    assert "has no tree" in output_of("tree", done, code=1).err
    output_of("tree", root, "--cancel", "--retry", code=2)


def test_the_commands_list_trees_and_name_their_roots_and_reasons(mq, new_tree, divide, output_of):
    assert "there are no trees" in output_of("trees").err
    root, _, _, delayed = new_tree()
    failed, done = [divide.using(tree=True).enqueue(number).uuid for number in (0, 1)]
    mq.work(timeout=0)
    mq.tree(failed).wait(30)
    mq.tree(done).wait(30)

    lines = output_of("trees").out.splitlines()
    assert re.fullmatch(rf"{root}  running  \d+[sm] old", lines[0])
    assert lines[1:3] == ["  parent()", "  members: 1 pending, 2 done, 1 failed"]
    assert lines[3].startswith("  waits for a job of divide in the queue default: it is delayed until ")
    assert [line.split()[0] for line in lines[4:]] == [failed, "divide(0)", "members:", done, "divide(1)", "members:"]
    assert "there are more trees" in output_of("trees", "--limit=2").err
    assert [one["root"] for one in json.loads(output_of("trees", "--state=failed", "--format=json").out)] == [failed]
    assert [one.root for one in mq.list_trees()] == [root, failed, done]

    assert "root: divide(0)\n" in output_of("tree", failed).out
    assert f"--tree {root} --state pending" in output_of("tree", root).err
    pending = output_of("jobs", "--tree", root, "--state=pending", "--format=json").out
    assert [job["uuid"] for job in json.loads(pending)] == [delayed]


def test_a_last_step_shows_its_parent_with_the_state_of_the_tree(mq, new_tree, divide, output_of):
    root, _, _, delayed = new_tree()
    last = divide.using(after=root).enqueue(1)
    member = divide.using(after=root, tree=root, delay=3600).enqueue(1)
    shown = output_of("job", last.uuid).out
    assert "parents: 0 of 1 succeeded" in shown
    assert shown.splitlines()[-1].split() == [root, "parent", "default", "tree", "running"]
    assert "parents: 1 of 1 succeeded" in output_of("job", member.uuid).out

    mq.job(delayed).cancel()
    member.cancel()
    mq.tree(root).wait(30)
    assert output_of("job", last.uuid).out.split()[-2:] == ["tree", "failed"]

    done = divide.using(tree=True).enqueue(1)
    after_done = divide.using(after=done).enqueue(1)
    mq.work(timeout=0)
    assert "parents: 1 of 1 succeeded" in output_of("job", after_done.uuid).out


def test_the_exit_code_of_a_wait_is_the_outcome_of_the_tree(mq, divide, output_of):
    done, failed = [divide.using(tree=True).enqueue(number).uuid for number in (1, 0)]
    mq.work(timeout=0)
    output_of("tree", done, "--wait")
    output_of("tree", failed, "--wait", code=4)
    assert "nothing was cancelled" in output_of("tree", done, "--cancel").err


def test_a_search_finds_the_members_in_every_state(mq, new_tree, divide, output_of):
    root, done, failed, delayed = members = new_tree()
    new_tree()
    mq.enqueue_many([divide.bind(1)] * 300)  # so many that the search skips them by their bytes
    mq.work(timeout=0)
    mq.enqueue_many([divide.bind(root)] * 300)

    assert sorted(job.uuid for job in mq.search_jobs(tree=root)) == sorted(members)
    assert [job.uuid for job in mq.search_jobs(tree=mq.job(root), state="failed")] == [failed]
    assert [job.uuid for job in mq.search_jobs(tree=root.upper(), state="delayed")] == [delayed]
    found = output_of("jobs", "--tree", root, "--task=divide", "--state=done", "--format=json").out
    assert [job["uuid"] for job in json.loads(found)] == [done]
    with pytest.raises(ValueError, match="tree takes the root of a tree or its uuid"):
        mq.search_jobs(tree="0-17")


def test_changes_can_select_the_members(mq, new_tree, output_of):
    first, second = new_tree(), new_tree()

    def states(tree):
        return [mq.job(uuid).status().state for uuid in tree[2:]]

    assert mq.cancel_jobs(tree=first[0]) == 1
    assert mq.retry_jobs(tree=first[0]) == 1
    assert (states(first), states(second)) == (["ready", "cancelled"], ["failed", "delayed"])
    assert f"logmq task tree {second[0]} --retry" in output_of("retry", "--tree", second[0], "--yes").err
    assert states(second) == ["ready", "delayed"]
    output_of("cancel", "--tree", second[0], "--yes")
    assert (states(first), states(second)) == (["ready", "cancelled"], ["cancelled", "cancelled"])


def test_the_copy_of_a_root_starts_a_tree_and_that_of_a_member_is_in_none(mq, new_tree):
    root, done, _, _ = new_tree()
    url = f"http://{mq.address}/groups/tasks/queues/tasks.queue.default/jobs/{{}}/rerun"
    new_root, copy = [httpx2.post(url.format(uuid), verify=False, timeout=90).json()["uuid"] for uuid in (root, done)]
    mq.work(timeout=0)
    assert [mq.tree(uuid).status().total for uuid in (root, new_root)] == [4, 4]
    assert mq.job(copy).status().tree is None
