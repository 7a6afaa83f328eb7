"""The classic group: the answers to each request, and their time. Time is moved by hand."""

import sys
from collections.abc import Callable

import pytest
from tests.unit.broker.groups.classic.scene import REBALANCE_MS, SESSION_MS, Scene, request, subscription

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import PROMISE_WAIT_MS, GroupState
from logmq.broker.groups.refusal import GroupRefusal
from logmq.limits import EXPECTED_MEMBERS_WAIT_MAX_MS, EXPECTED_MEMBERS_WAIT_MS, NEW_MEMBER_JOIN_TIMEOUT_MS


def test_a_lone_member_is_answered_at_once() -> None:
    """The first member of a group leads generation 1 without a wait, and gets its own assignment."""
    scene = Scene()
    answer = scene.joined(scene.join(request("a")))
    assert (answer.refusal, answer.generation, answer.leader, answer.member_id) == (None, 1, "a", "a")
    assert (answer.protocol_type, answer.protocol_name) == ("consumer", "range")
    assert [one.member_id for one in answer.members] == ["a"]
    assert scene.is_in(GroupState.COMPLETING)
    synced = scene.synced(scene.sync("a", {"a": b"all"}))
    assert (synced.refusal, synced.assignment, synced.protocol_name) == (None, b"all", "range")
    assert scene.is_in(GroupState.STABLE)


def test_three_members_join() -> None:
    """A new member waits until the others have joined again. Then one generation has all three, and only the leader
    receives the list of members."""
    scene = Scene().stable("a")
    b, c = scene.join(request("b")), scene.join(request("c"))
    assert scene.is_waiting(b) and scene.is_waiting(c)
    assert scene.heartbeat("a") is GroupRefusal.REBALANCE_IN_PROGRESS
    a = scene.rejoin("a")
    answers = [scene.joined(one) for one in (a, b, c)]
    assert {one.generation for one in answers} == {2} and {one.leader for one in answers} == {"a"}
    assert [len(one.members) for one in answers] == [3, 0, 0]


def test_thousands_of_members_join_at_the_cost_of_a_few() -> None:
    """What a member's requests cost does not depend on how many others there are. Counted in function calls."""

    def calls(work: Callable[[], object]) -> int:
        count = 0

        def profile(_frame: object, _event: str, _argument: object) -> None:
            nonlocal count
            count += 1

        sys.setprofile(profile)
        try:
            work()
        finally:
            sys.setprofile(None)
        return count

    def costs(scene: Scene) -> tuple[int, int, int]:
        """Of a join, a heartbeat and a sync, with what the coordinator asks after each."""

        def seen(work: Callable[[], object]) -> Callable[[], object]:
            return lambda: (work(), scene.group.size, scene.group.deadline_ms)

        joins = calls(seen(lambda: scene.join(request("late"))))
        scene.pass_time(SESSION_MS // 2)
        return joins, calls(seen(lambda: scene.heartbeat("m0"))), calls(seen(lambda: scene.leave("late")))

    few, many = Scene(REBALANCE_MS), Scene(REBALANCE_MS)
    for scene, count in ((few, 10), (many, 1000)):
        for number in range(count):
            scene.join(request(f"m{number}"))
    assert costs(few) == costs(many)


def test_followers_wait_for_the_leaders_sync() -> None:
    """A follower's sync is answered when the leader has sent the assignments; a member that it omitted gets none."""
    scene = Scene().stable("a", "b", "c")
    scene.rejoin("a"), scene.rejoin("b"), scene.rejoin("c")
    b, c = scene.sync("b"), scene.sync("c")
    assert scene.is_waiting(b) and scene.is_waiting(c)
    a = scene.sync("a", {"a": b"1", "b": b"2"})
    assert [scene.synced(one).assignment for one in (a, b, c)] == [b"1", b"2", b""]


def test_a_late_follower_gets_its_assignment_from_a_stable_group() -> None:
    """A sync after the leader's is answered at once."""
    scene = Scene().stable("a", "b")
    scene.rejoin("a"), scene.rejoin("b")
    scene.sync("a", {"b": b"2"})
    assert scene.synced(scene.sync("b")).assignment == b"2"


def test_a_member_leaves() -> None:
    """A member that leaves is removed at once; the others are asked to join again, and form a generation without it."""
    scene = Scene().stable("a", "b", "c")
    assert scene.leave("b") is None
    assert scene.heartbeat("b") is GroupRefusal.UNKNOWN_MEMBER
    assert scene.heartbeat("a") is GroupRefusal.REBALANCE_IN_PROGRESS
    a, c = scene.rejoin("a"), scene.rejoin("c")
    assert {one.member_id for one in scene.joined(a).members} == {"a", "c"}
    assert scene.joined(c).generation == scene.joined(a).generation


def test_the_leader_leaves() -> None:
    """After the leader has left, another member leads."""
    scene = Scene().stable("a", "b", "c")
    scene.leave("a")
    b, c = scene.rejoin("b"), scene.rejoin("c")
    assert scene.joined(b).leader == scene.joined(c).leader == "b"
    assert len(scene.joined(b).members) == 2


def test_the_last_member_leaves() -> None:
    """An empty group has no leader and no deadline, and keeps counting generations."""
    scene = Scene().stable("a")
    scene.leave("a")
    assert (scene.group.state, scene.group.leader, scene.group.deadline_ms) == (GroupState.EMPTY, None, None)
    assert scene.joined(scene.join(request("b"))).generation == 3


def test_a_member_crashes() -> None:
    """A member expires exactly at the end of its session timeout; heartbeats keep the others alive."""
    scene = Scene().stable("a", "b")
    scene.pass_time(SESSION_MS - 1)
    assert scene.heartbeat("a") is None and "b" in scene.group.members
    scene.pass_time(1)
    assert "b" not in scene.group.members
    assert scene.heartbeat("a") is GroupRefusal.REBALANCE_IN_PROGRESS
    assert scene.joined(scene.rejoin("a")).generation == 3


def test_who_waits_for_others_does_not_expire() -> None:
    """A member whose join waits cannot send heartbeats, and does not expire."""
    scene = Scene().stable("a", "b")
    scene.join(request("c"))
    b = scene.rejoin("b")
    while scene.is_waiting(b):
        scene.heartbeat("a")
        scene.pass_time(SESSION_MS - 1)
    assert set(scene.group.members) == {"b", "c"} and scene.joined(b).refusal is None


def test_a_newcomer_whose_client_is_gone_expires() -> None:
    """A member that has never been in a generation can block its group for five minutes at most, as in Kafka."""
    scene = Scene()
    scene.join(request("a"))
    scene.group.members["a"].rebalance_timeout_ms = 10 * NEW_MEMBER_JOIN_TIMEOUT_MS
    scene.sync("a")
    c = scene.join(request("c"))
    for _ in range(NEW_MEMBER_JOIN_TIMEOUT_MS // 5_000):
        assert scene.is_waiting(c)
        scene.heartbeat("a")
        scene.pass_time(5_000)
    assert scene.joined(c).refusal is GroupRefusal.UNKNOWN_MEMBER


def test_the_rebalance_timeout() -> None:
    """A member that sends heartbeats but does not join again is removed after the rebalance timeout."""
    scene = Scene().stable("a", "b")
    c = scene.join(request("c"))
    scene.rejoin("b")
    for _ in range(REBALANCE_MS // 5_000):
        assert scene.heartbeat("a") is GroupRefusal.REBALANCE_IN_PROGRESS
        scene.pass_time(5_000)
    assert set(scene.group.members) == {"b", "c"}
    assert scene.joined(c).generation == 3 and scene.joined(c).leader == "b"


def test_the_leader_never_syncs() -> None:
    """A leader that sends no assignments is removed after the rebalance timeout."""
    scene = Scene().stable("a", "b")
    scene.rejoin("a"), scene.rejoin("b")
    b = scene.sync("b")
    for _ in range(REBALANCE_MS // 5_000):
        scene.heartbeat("a")
        scene.pass_time(5_000)
    assert scene.synced(b).refusal is GroupRefusal.REBALANCE_IN_PROGRESS
    assert set(scene.group.members) == {"b"}
    assert scene.joined(scene.rejoin("b")).leader == "b"


def test_a_follower_never_syncs() -> None:
    """A follower that never syncs is removed too, so that its partitions do not stay unread."""
    scene = Scene().stable("a", "b")
    scene.rejoin("a"), scene.rejoin("b")
    scene.sync("a", {"a": b"1", "b": b"2"})
    for _ in range(REBALANCE_MS // 5_000):
        scene.heartbeat("a"), scene.heartbeat("b")
        scene.pass_time(5_000)
    assert set(scene.group.members) == {"a"}


def test_a_join_in_the_middle_of_assigning() -> None:
    """Members that wait for an assignment are asked to join again when a new member arrives."""
    scene = Scene().stable("a", "b")
    scene.rejoin("a"), scene.rejoin("b")
    b = scene.sync("b")
    scene.join(request("c"))
    assert scene.synced(b).refusal is GroupRefusal.REBALANCE_IN_PROGRESS
    assert scene.synced(scene.sync("a", {"a": b"1"})).refusal is GroupRefusal.REBALANCE_IN_PROGRESS


def test_generations_are_fenced() -> None:
    """Heartbeats, syncs and commits for a different generation are refused."""
    scene = Scene().stable("a", "b")
    old = scene.group.generation - 1
    assert scene.heartbeat("a", old) is GroupRefusal.ILLEGAL_GENERATION
    assert scene.synced(scene.sync("a", {}, old)).refusal is GroupRefusal.ILLEGAL_GENERATION
    assert scene.group.check_commit(Caller("a"), old, scene.now_ms) is GroupRefusal.ILLEGAL_GENERATION
    assert scene.group.check_commit(Caller("a"), old + 1, scene.now_ms) is None


def test_strangers_are_refused() -> None:
    """Only members may sync, send heartbeats, commit or leave."""
    scene = Scene().stable("a")
    assert scene.joined(scene.rejoin("x")).refusal is GroupRefusal.UNKNOWN_MEMBER
    assert scene.synced(scene.sync("x")).refusal is GroupRefusal.UNKNOWN_MEMBER
    assert scene.heartbeat("x") is GroupRefusal.UNKNOWN_MEMBER
    assert scene.leave("x") is GroupRefusal.UNKNOWN_MEMBER
    assert scene.group.check_commit(Caller("x"), 1, scene.now_ms) is GroupRefusal.UNKNOWN_MEMBER


def test_who_may_commit() -> None:
    """Without members, any client that does not claim to be one; otherwise only members that have their assignment."""
    scene = Scene()
    assert scene.group.check_commit(Caller(""), -1, scene.now_ms) is None
    assert scene.group.check_commit(Caller("x"), 3, scene.now_ms) is GroupRefusal.UNKNOWN_MEMBER
    scene.join(request("a"))
    assert scene.group.check_commit(Caller(""), -1, scene.now_ms) is GroupRefusal.UNKNOWN_MEMBER
    assert scene.group.check_commit(Caller("a"), 1, scene.now_ms) is GroupRefusal.REBALANCE_IN_PROGRESS
    scene.sync("a")
    assert scene.group.check_commit(Caller("a"), 1, scene.now_ms) is None
    scene.join(request("b"))  # before it joins again, a member commits what it has done
    assert scene.group.check_commit(Caller("a"), 1, scene.now_ms) is None


def test_a_commit_is_a_sign_of_life() -> None:
    """A commit extends the session like a heartbeat."""
    scene = Scene().stable("a")
    for _ in range(5):
        scene.pass_time(SESSION_MS - 1)
        assert scene.group.check_commit(Caller("a"), 1, scene.now_ms) is None


def test_a_new_member_is_given_an_id_first() -> None:
    """A client that supports it receives an id and joins again with it, so that a lost answer leaves no dead member."""
    scene = Scene()
    answer = scene.joined(scene.join(request("a", requires_member_id=True)))
    assert (answer.refusal, answer.member_id) == (GroupRefusal.MEMBER_ID_REQUIRED, "a")
    assert scene.group.is_empty
    assert scene.joined(scene.join(request("unused", "a", requires_member_id=True))).member_id == "a"


def test_an_id_whose_client_never_learned_of_it_holds_the_others_up_only_briefly() -> None:
    """A client whose connection ends before it receives its id asks for another one. The group does not wait for the
    first id until a session has passed."""
    scene = Scene()
    scene.join(request("lost", requires_member_id=True))
    scene.join(request("a", requires_member_id=True))
    a = scene.join(request("unused", "a", requires_member_id=True))
    scene.pass_time(PROMISE_WAIT_MS - 1)
    assert scene.is_waiting(a)
    scene.pass_time(1)
    assert [one.member_id for one in scene.joined(a).members] == ["a"]


def test_a_rebalance_waits_for_a_client_that_was_just_given_its_id() -> None:
    """So a new member needs one rebalance, not two."""
    scene = Scene().stable("a")
    scene.join(request("x", requires_member_id=True))
    a = scene.rejoin("a")
    assert scene.is_waiting(a)
    x = scene.join(request("unused", "x", requires_member_id=True))
    assert scene.joined(a).generation == scene.joined(x).generation == 2


def test_an_id_can_be_used_for_as_long_as_a_session() -> None:
    """A slow client still joins with its id, though nobody waits for it any more. After its session timeout it is
    unknown."""
    scene = Scene().stable("a")
    for name in ("x", "y"):
        scene.join(request(name, requires_member_id=True))
    scene.pass_time(SESSION_MS - 1)
    scene.heartbeat("a")
    x = scene.join(request("unused", "x"))
    assert scene.joined(scene.rejoin("a")).generation == scene.joined(x).generation
    scene.pass_time(1)
    assert scene.joined(scene.join(request("unused", "y"))).refusal is GroupRefusal.UNKNOWN_MEMBER


def test_a_promised_member_leaves() -> None:
    """A client can return an issued id, which then no longer blocks a rebalance."""
    scene = Scene().stable("a")
    scene.join(request("x", requires_member_id=True))
    a = scene.rejoin("a")
    assert scene.leave("x") is None and scene.joined(a).refusal is None


def test_a_lost_join_answer_is_given_again() -> None:
    """A member that repeats its join gets the same answer again, without a rebalance."""
    scene = Scene().stable("a", "b")
    scene.rejoin("a"), scene.rejoin("b")
    again = scene.joined(scene.rejoin("b"))
    assert (again.refusal, again.generation, again.members) == (None, scene.group.generation, ())
    scene.share("a", "b")
    assert scene.joined(scene.rejoin("b")).generation == scene.group.generation
    assert scene.group.state is GroupState.STABLE


def test_a_join_that_was_given_up_is_not_left_open() -> None:
    """When a member joins again while its first join waits, the first one is answered too."""
    scene = Scene().stable("a")
    first = scene.join(request("b"))
    second = scene.rejoin("b")
    assert scene.joined(first).refusal is GroupRefusal.REBALANCE_IN_PROGRESS and scene.is_waiting(second)


def test_a_leader_that_joins_again_wants_a_rebalance() -> None:
    """The leader watches for new partitions, so its join starts a new generation even if its request is unchanged."""
    scene = Scene().stable("a")
    assert scene.joined(scene.rejoin("a")).generation == 2


def test_a_follower_with_new_wishes_rebalances() -> None:
    """A follower that changes its subscription starts a new generation."""
    scene = Scene().stable("a", "b")
    b = scene.join(request("unused", "b", protocols=(("range", subscription("other")),)))
    assert scene.is_waiting(b) and scene.group.state is GroupState.PREPARING


def test_votes() -> None:
    """Of the protocols that all members support, the group uses the one that most prefer."""
    scene = Scene()
    scene.join(request("a", protocols=(("range", b""), ("sticky", b""), ("only-a", b""))))
    b = scene.join(request("b", protocols=(("sticky", b""), ("range", b""))))
    c = scene.join(request("c", protocols=(("sticky", b""), ("range", b""))))
    scene.join(request("unused", "a", protocols=(("only-a", b""), ("range", b""), ("sticky", b""))))
    assert {scene.joined(one).protocol_name for one in (b, c)} == {"sticky"}


@pytest.mark.parametrize(
    "wrong",
    [
        request("x", protocols=(("sticky", b""),)),
        request("x", protocol_type="connect"),
        request("x", protocols=()),
        request("x", protocol_type=""),
    ],
)
def test_inconsistent_protocols(wrong: object) -> None:
    """A new member without a common protocol, or of another protocol type, is refused without affecting the others."""
    scene = Scene().stable("a")
    assert scene.joined(scene.join(wrong)).refusal is GroupRefusal.INCONSISTENT_PROTOCOL  # type: ignore[arg-type]
    assert scene.heartbeat("a") is None


def test_a_sync_under_another_protocol() -> None:
    """A sync for another protocol type or name than the generation's is refused (KIP-559)."""
    scene = Scene().stable("a")
    for names in ({"protocol_type": "connect"}, {"protocol_name": "sticky"}):
        ticket = scene.ticket()
        scene.group.sync(Caller("a"), 1, [], ticket, scene.now_ms, **names)
        scene.settle()
        assert scene.synced(ticket).refusal is GroupRefusal.INCONSISTENT_PROTOCOL


def test_an_empty_group_changes_its_kind() -> None:
    """After all members have left, members of another protocol type can use the group."""
    scene = Scene().stable("a")
    scene.leave("a")
    answer = scene.joined(scene.join(request("w", protocol_type="connect", protocols=(("default", b""),))))
    assert (answer.protocol_type, answer.protocol_name) == ("connect", "default")


# -- the initial delay ---------------------------------------------------------------------------------------------


def test_the_initial_delay() -> None:
    """With a delay, the first generation of an empty group waits for more members, and again after each new one."""
    scene = Scene(initial_delay_ms=3_000)
    a = scene.join(request("a"))
    scene.pass_time(2_000)
    b = scene.join(request("b"))
    scene.pass_time(3_999)
    assert scene.is_waiting(a) and scene.is_waiting(b)
    scene.pass_time(1)
    assert scene.joined(a).generation == scene.joined(b).generation == 1


def test_the_initial_delay_ends() -> None:
    """However many members join, the delay never exceeds the rebalance timeout."""
    scene = Scene(initial_delay_ms=3_000)
    a = scene.join(request("a"))
    for number in range(REBALANCE_MS // 2_000):
        assert scene.is_waiting(a)
        scene.join(request(f"m{number}"))
        scene.pass_time(2_000)
    assert scene.joined(a).refusal is None


def test_expected_members_are_waited_for() -> None:
    """The first generation begins as soon as all expected members have joined."""
    scene = Scene(expected_count=3)
    a, b = scene.join(request("a")), scene.join(request("b"))
    scene.pass_time(EXPECTED_MEMBERS_WAIT_MS - 1)
    assert scene.is_waiting(a) and scene.is_waiting(b)
    c = scene.join(request("c"))
    assert scene.joined(a).generation == scene.joined(b).generation == scene.joined(c).generation == 1


def test_expected_members_that_do_not_come() -> None:
    """The wait for missing members is short, and ends after an interval in which none has joined."""
    scene = Scene(expected_count=9)
    a = scene.join(request("a"))
    scene.pass_time(EXPECTED_MEMBERS_WAIT_MS // 2)
    b = scene.join(request("b"))
    scene.pass_time(EXPECTED_MEMBERS_WAIT_MS // 2 + EXPECTED_MEMBERS_WAIT_MS - 1)
    assert scene.is_waiting(a) and scene.is_waiting(b)
    scene.pass_time(1)
    assert scene.joined(a).generation == scene.joined(b).generation == 1


def test_the_wait_for_expected_members_ends() -> None:
    """However many members join, the first one does not wait longer than the limit."""
    scene = Scene(expected_count=1_000)
    a = scene.join(request("a"))
    for number in range(2 * EXPECTED_MEMBERS_WAIT_MAX_MS // EXPECTED_MEMBERS_WAIT_MS - 1):
        assert scene.is_waiting(a)
        scene.pass_time(EXPECTED_MEMBERS_WAIT_MS // 2)
        scene.join(request(f"m{number}"))
    scene.pass_time(EXPECTED_MEMBERS_WAIT_MS // 2)
    assert scene.joined(a).refusal is None


def test_a_group_that_has_members_waits_for_nobody_expected() -> None:
    """Only the first generation waits. Later members join the existing ones without a wait."""
    scene = Scene(expected_count=1).stable("a")
    scene.group.expected_count = 9
    b = scene.join(request("b"))
    assert scene.heartbeat("a") is GroupRefusal.REBALANCE_IN_PROGRESS
    scene.join(request("unused", "a"))
    assert scene.joined(b).generation == 2


def test_a_delay_that_was_set_is_kept() -> None:
    """A delay from the settings applies even if all expected members have joined."""
    scene = Scene(initial_delay_ms=3_000, expected_count=1)
    a = scene.join(request("a"))
    scene.pass_time(2_999)
    assert scene.is_waiting(a)
    scene.pass_time(1)
    assert scene.joined(a).generation == 1
