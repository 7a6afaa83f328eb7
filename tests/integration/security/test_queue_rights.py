"""What a user with few rights can make queues and backups do, on a broker with access rules."""

from typing import Any

import pytest
from tests.integration import users_stage
from tests.integration.line_client import LineClient
from tests.integration.users_stage import PASSWORD, QUEUE, Stage
from tests.support.waiting import until

import logmq
from logmq.wire.acl import parse_rule

directory_with_root = users_stage.directory_with_root
stage = users_stage.stage


DAY_S = 86_400


def pass_days(stage: Stage, count: int) -> None:
    """Move the time, and let queues report and retention act."""
    stage.broker.move_time(count * DAY_S)
    for _ in range(4):
        stage.call("GET", QUEUE)
        stage.broker.move_time(600)


@pytest.mark.parametrize("protocol", ["http", "text", "python", "cancel"])
def test_creating_a_queue_is_audited(stage: Stage, protocol: str, caplog: Any) -> None:
    """Once, whichever operation does it."""
    caplog.set_level("INFO", "logmq.audit")
    stage.log.create_topic("t")
    for _ in range(2):
        if protocol == "text":
            with LineClient(stage.broker.port) as client:
                assert client.ask(f"AUTH ada {PASSWORD}".encode()) == b"OK"
                assert [client.ask(b"TAKE g t") for _ in range(2)] == [b"NONE"] * 2
        elif protocol == "python":
            with logmq.Client(stage.broker.address, user="ada", password=PASSWORD) as log:
                assert list(log.topic("t").jobs("g", timeout=0)) == []
        else:
            target, body = ("take", None) if protocol == "http" else ("jobs/cancel", {"ids": ["0-7"]})
            stage.call("POST", f"{QUEUE}/{target}", "ada", json=body)
    lines = [(one.principal, one.target) for one in caplog.records if one.message == "queue.create"]
    assert lines == [("User:ada", "g/t")]


@pytest.mark.parametrize("may_write", [False, True])
def test_a_reader_holds_retention_back_only_for_a_while(stage: Stage, may_write: bool) -> None:
    """For a week, whatever it does with its jobs and dead letters. A user who may also write has no limit."""
    stage.allow(*["write topic:t"] * may_write)
    stage.log.create_topic("t", settings={"retention.ms": "1d"})
    stage.log.topic("t").send(b"a")
    stage.log.topic("t").send(b"b", delay=30 * DAY_S)
    stage.reject()
    assert any("queue_hold_max_ms" in problem for problem in stage.problems()) != may_write
    assert stage.call("POST", f"{QUEUE}/jobs/retry", "ada", json={"states": ["failed"]}).json() == {"count": 1}
    pass_days(stage, 7)
    assert (stage.values("t"), stage.values("dlq.t.g")) == ([b"a", b"b"], [b"a"])
    pass_days(stage, 2)
    kept = ([b"a", b"b"], [b"a"]) if may_write else ([], [])
    until(lambda: pass_days(stage, 0) or (stage.values("t"), stage.values("dlq.t.g")) == kept)


def test_a_reader_cannot_keep_a_message_by_failing_it_again_and_again(stage: Stage) -> None:
    """Its newest letter is still there, but no longer stands in for it."""
    stage.log.create_topic("t", settings={"retention.ms": "1d"})
    stage.log.topic("t").send(b"a")
    stage.call("PUT", QUEUE, "ada")
    pass_days(stage, 7)
    stage.reject()
    pass_days(stage, 2)
    until(lambda: pass_days(stage, 0) or not stage.values("t"))
    assert stage.call("POST", f"{QUEUE}/jobs/retry", "ada", json={"states": ["failed"]}).json() == {"count": 1}
    assert (stage.call("POST", f"{QUEUE}/take", "ada").json()["jobs"], stage.values("dlq.t.g")) == ([], [b"a"])


def test_an_idempotency_key_answers_only_the_same_request(stage: Stage) -> None:
    stage.log.topic("t").send(b"a")
    stage.reject()
    options = {"json": {"ids": ["0-0"]}, "headers": {"Idempotency-Key": "k"}}
    for action in ("retry", "retry", "cancel", "cancel"):
        assert stage.call("POST", f"{QUEUE}/jobs/{action}", "ada", **options).json() == {"count": 1}
    assert stage.log.queue("g", "t").info().ready == 0


def test_a_worker_that_loses_its_rights_does_not_start_the_jobs_that_it_has_prefetched(
    stage: Stage, caplog: Any
) -> None:
    """Their locks will expire. `logmq work` stops its commands for the same reason."""
    stage.log.topic("t").send_many([b"a", b"b"])
    with logmq.Client(stage.broker.address, user="ada", password=PASSWORD) as log:
        jobs = log.topic("t").jobs("g", prefetch=2, lock_time=3, timeout=0)
        next(jobs).done()
        stage.admin.remove_acl(parse_rule("allow User:ada read group:g"))
        until(lambda: "cannot renew" in caplog.text)
        with pytest.raises(logmq.NotAuthorized):
            next(jobs)


def test_a_reader_delays_the_erasure_of_a_key_only_for_a_while(stage: Stage) -> None:
    """The queue reports that it holds compaction back."""
    stage.log.create_topic("t", settings={"cleanup.policy": "compact", "max.compaction.lag.ms": "1h"})
    stage.log.topic("t").send(b"secret", key=b"k")
    stage.call("PUT", QUEUE, "ada")
    stage.log.topic("t").send(None, key=b"k")
    pass_days(stage, 1)
    assert (b"secret" in stage.values("t"), "holds compaction back" in stage.problems()[0]) == (True, True)
    pass_days(stage, 7)
    until(lambda: pass_days(stage, 0) or b"secret" not in stage.values("t"))


def test_dead_letters_count_against_the_produce_quota(stage: Stage) -> None:
    """The jobs are dead at once, and their letters follow at the rate of the quota."""
    for _ in range(3):
        stage.log.topic("t").send(bytes(100_000), key=b"k")
    stage.call("PUT", "/quotas/users/ada", json={"produce": 1_000})
    for _ in range(3):
        stage.reject()
    assert (len(stage.values("dlq.t.g")), stage.log.queue("g", "t").info().failed) == (1, 3)
    stage.broker.move_time(200)
    until(lambda: len(stage.values("dlq.t.g")) == 3)


def test_dead_letters_are_copied_with_the_rights_of_whoever_named_their_topic(stage: Stage) -> None:
    """That is checked for the queues that exist, and again for each letter."""
    stage.admin.add_user("eve", PASSWORD)
    for right in ("alter_configs group:g", "all topic:mine"):
        stage.admin.add_acl(parse_rule(f"allow User:eve {right}"))
    stage.log.create_topic("mine")
    stage.log.topic("t").send(b"secret")
    change = {"settings": {"errors.deadletterqueue.topic.name": "mine"}}
    assert stage.call("PATCH", "/groups/g/settings", "eve", json=change).status_code == 200
    stage.reject()
    assert (stage.values("mine"), "User:eve" in stage.problems()[0]) == ([], True)
    assert stage.call("PATCH", "/groups/g/settings", "eve", json=change).status_code == 403
    assert stage.call("PATCH", "/groups/g/settings", json=change).status_code == 200
    stage.broker.move_time(10)
    until(lambda: stage.values("mine") == [b"secret"])


@pytest.mark.parametrize("loss", ["rule", "user", "token"])
def test_a_backup_download_ends_with_the_right_to_it(stage: Stage, loss: str) -> None:
    stage.allow("alter cluster")
    for _ in range(48):
        stage.log.topic("t").send(bytes(1_000_000), key=b"k")
    token = stage.call("POST", "/tokens", json={"user": "ada", "name": "n"}).json()
    with stage.http.stream("POST", "/backup/copies", headers={"Authorization": f"Bearer {token['token']}"}) as response:
        if loss == "rule":
            stage.admin.remove_acl(parse_rule("allow User:ada alter cluster"))
        else:
            stage.call("DELETE", "/users/ada" if loss == "user" else "/tokens/ada/n").raise_for_status()
            stage.broker.move_time(10)
        rest = response.read()
    assert (len(rest) < 40_000_000, b"problem" in rest[-1000:]) == (True, True)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", f"{QUEUE}/done", {"receipts": ["0"] * 200_000}),
        ("PATCH", "/groups/g/settings", {"settings": dict.fromkeys(range(200_000))}),
    ],
    ids=["receipts", "settings"],
)
def test_a_body_with_too_many_values_is_refused_before_it_is_decoded(
    stage: Stage, method: str, path: str, body: object
) -> None:
    """Commas within a string do not count."""
    assert "more than 100000 values" in stage.call(method, path, json=body).text
    reason = {"receipt": "0-0-1000000001", "reason": '",' * 200_000}
    assert stage.call("POST", f"{QUEUE}/reject", json=reason).json()["code"] == "LOCK_LOST"
