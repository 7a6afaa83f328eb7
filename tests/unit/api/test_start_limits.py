"""How long a worker's child may take to get ready."""

import pytest

from logmq.api.worker.slots.process.starting import Start, StartRetries


def begun(retries: StartRetries, seconds_ago: float) -> Start:
    start = retries.begin()
    start.began_s -= seconds_ago
    return start


def is_given_up(retries: StartRetries, start: Start) -> bool:
    try:
        retries.check(start, "the child")
    except TimeoutError:
        return True
    return False


@pytest.mark.parametrize(("earlier_starts_s", "limit_s"), [([], 1800), ([1], 60), ([30, 1], 300), ([600], 1800)])
def test_the_limit_follows_the_slowest_start(earlier_starts_s: list[int], limit_s: int) -> None:
    retries = StartRetries()
    for took_s in earlier_starts_s:
        retries.succeeded(begun(retries, took_s))
    assert not is_given_up(retries, begun(retries, limit_s - 20))
    assert is_given_up(retries, begun(retries, limit_s + 20))


def test_the_replacements_of_children_that_were_too_slow_get_twice_the_time() -> None:
    retries = StartRetries()
    retries.succeeded(retries.begin())
    together = [begun(retries, 70) for _ in range(3)]
    assert all(is_given_up(retries, start) for start in together)
    assert not is_given_up(retries, begun(retries, 100))
    assert is_given_up(retries, begun(retries, 130))


def test_a_slow_start_is_logged_after_ten_seconds_and_then_once_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    retries = StartRetries()
    start = retries.begin()
    counts = []
    for passed_s in (0, 10, 1, 60):
        start.began_s -= passed_s
        retries.check(start, "the child")
        counts.append(sum("the child is still starting" in message for message in caplog.messages))
    assert counts == [0, 1, 1, 2]
