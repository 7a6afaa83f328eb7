"""Sessions end with what they stand on, and looking for that costs nothing where there are none."""

from collections.abc import Callable

from logmq.limits import SESSION_CHECK_INTERVAL_S
from logmq.security.access import ALL
from logmq.security.live_sessions import LiveSessions
from logmq.security.quotas import RateLimits
from logmq.security.session import Session
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal


class Desk:
    """Live sessions whose timer is the test."""

    def __init__(self) -> None:
        self.later: list[tuple[float, Callable[[], None]]] = []
        self.sessions = LiveSessions(
            lambda session: session.end(admitted=False), lambda *given: self.later.append(given)
        )

    def session(self, name: str, method: Method, holds: Callable[[], bool] | None = None) -> Session:
        session = Session(
            "http", "10.0.0.7", admitted=False, access_of=lambda *_: ALL, rates_of=lambda _: RateLimits(),
            on_user=self.sessions.add,
        )  # fmt: skip
        session.become(Principal(name), method, holds)
        return session

    def pass_time(self) -> None:
        """Until the next look, which must be due."""
        ((delay_s, look),) = self.later
        assert delay_s == SESSION_CHECK_INTERVAL_S
        self.later.clear()
        look()


def test_a_session_ends_when_its_login_is_no_longer_valid() -> None:
    """It alone; others of the same user stay."""
    desk, holding = Desk(), {"a": True, "b": True}
    first = desk.session("alice", Method.COOKIE, lambda: holding["a"])
    second = desk.session("alice", Method.TOKEN, lambda: holding["b"])
    desk.pass_time()
    assert (first.admitted, second.admitted) == (True, True)
    holding["a"] = False
    desk.pass_time()
    assert (first.admitted, second.admitted) == (False, True)
    assert first.method is None


def test_the_timer_runs_only_while_there_are_sessions_to_check() -> None:
    """One timer for all of them, and none once they have gone, by themselves or by the look."""
    desk = Desk()
    desk.session("alice", Method.PASSWORD)
    assert not desk.later
    short = desk.session("alice", Method.TOKEN, lambda: True)
    ended = desk.session("alice", Method.TOKEN, lambda: False)
    desk.pass_time()
    assert not ended.admitted
    assert len(desk.later) == 1
    del short
    desk.pass_time()
    assert not desk.later


def test_all_sessions_end_with_their_user() -> None:
    """By whatever they had said who they are, but for certificates, which name somebody else."""
    desk = Desk()
    of_alice = [desk.session("alice", Method.SCRAM), desk.session("alice", Method.TOKEN, lambda: True)]
    others = [desk.session("bob", Method.PASSWORD), desk.session("alice", Method.CERTIFICATE)]
    desk.sessions.end_user("alice")
    assert [session.admitted for session in [*of_alice, *others]] == [False, False, True, True]
