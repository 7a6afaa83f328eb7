"""Sampling: which records a subscriber with a rate limit gets."""

import random

import pytest

from logmq.protocols.http.live.reader import Sampler


def test_nothing_is_skipped_below_the_rate() -> None:
    """This includes a burst after a pause."""
    sampler = Sampler(50, 0.0)
    for tenth in range(100):
        assert len(sampler.choose(4, tenth / 10)) == 4
    assert list(sampler.choose(0, 20.0)) == []
    assert list(sampler.choose(40, 30.0)) == list(range(40))


def test_sample_is_evenly_spaced() -> None:
    """Of a thousand records at once, every twentieth is chosen, including the last."""
    chosen = Sampler(50, 0.0).choose(1000, 0.1)
    assert list(chosen) == list(range(19, 1000, 20))


def test_a_steady_flood_is_thinned_at_an_even_pace() -> None:
    """After the first second, each eighth of a second gets an eighth of the rate."""
    sampler = Sampler(48, 0.0)
    counts = [len(sampler.choose(1000, eighth / 8)) for eighth in range(1, 41)]
    assert counts[16:] == [6] * 24


@pytest.mark.parametrize("rate_max", [1, 3, 50, 10_000])
def test_rate_is_never_exceeded(rate_max: int) -> None:
    """For any timing of records, at most `rate_max` are chosen in any second, but always some."""
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    source, sampler, now_s = random.Random(seed), Sampler(rate_max, 0.0), 0.0
    chosen: list[tuple[float, int]] = []
    for _ in range(1500):
        now_s += source.choice([0.0, 0.001, 0.1, 0.3, 2.5])
        count = source.choice([0, 1, 5, 100, 12_000])
        numbers = sampler.choose(count, now_s)
        assert list(numbers) == sorted(set(numbers))
        assert all(0 <= number < count for number in numbers)
        chosen.append((now_s, len(numbers)))
        assert sum(many for then_s, many in chosen[-1200:] if then_s > now_s - 1.0) <= rate_max
    assert sum(many for _, many in chosen) > 0
