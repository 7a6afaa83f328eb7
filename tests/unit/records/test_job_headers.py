"""The table of job headers, and how the headers for a key's rate and for debouncing are read."""

import pytest

from logmq.errors import InvalidJobHeader
from logmq.records import job_headers
from logmq.records.job_headers import (
    DEBOUNCE,
    DELAY,
    DUE,
    EXCLUSIVE,
    LINE,
    MAX_DEBOUNCE,
    NO_CONDITIONS,
    RATE_PER_KEY,
    RULES,
    UNIQUE,
    Conditions,
    counts_from_arrival,
    may_have_delays,
    read_conditions,
    read_job_headers,
    with_due_time,
)

NOW_MS = 1_800_000_000_000
DEBOUNCED = ((UNIQUE, b"k"), (DEBOUNCE, b"3s"))


def test_every_header_has_a_row_and_a_line_in_the_docstring():
    names = {value for value in vars(job_headers).values() if isinstance(value, str) and value.startswith("logmq-job-")}
    assert names == RULES.keys()
    assert all(f"\n{name} " in job_headers.__doc__ for name in names)


def test_every_field_comes_from_one_header():
    rules = [rule for rule in RULES.values() if rule.field]
    assert sorted(rule.field for rule in rules) == sorted({*Conditions._fields, *job_headers._Delivery._fields})
    assert all(rule.parse for rule in rules)


def test_a_copy_that_keeps_a_header_also_keeps_the_header_that_it_needs():
    assert all(RULES[rule.needs].is_copied for rule in RULES.values() if rule.needs and rule.is_copied)


def test_a_line_without_an_exclusive_key_is_ignored():
    assert read_conditions([(LINE, b"")], 0) == NO_CONDITIONS


@pytest.mark.parametrize("value", [b"5", b"0.25", b"1.1574074074074073e-05", b"0.000001", b"1000000"])
def test_a_rate_is_a_decimal_number(value):
    assert read_conditions([(EXCLUSIVE, b"k"), (RATE_PER_KEY, value)], 0).rate_per_key == float(value)


@pytest.mark.parametrize("value", [None, b"0", b"-1", b"nan", b"inf", b"1e999", b"1e-7", b"5/s", b" 5", b"1_0"])
def test_other_rates_are_refused(value):
    with pytest.raises(InvalidJobHeader, match=r"expected jobs a second, from 0\.000001 to 1000000"):
        read_conditions([(EXCLUSIVE, b"k"), (RATE_PER_KEY, value)], 0)


@pytest.mark.parametrize(
    ("headers", "reason"),
    [
        ([(RATE_PER_KEY, b"5")], f"also needs the header {EXCLUSIVE}"),
        ([(DEBOUNCE, b"3s")], f"also needs the header {UNIQUE}"),
        ([(UNIQUE, b"k"), (MAX_DEBOUNCE, b"3s")], f"also needs the header {DEBOUNCE}"),
        ([(UNIQUE, b"k"), (DEBOUNCE, b"3")], "expected a duration with a unit"),
        ([*DEBOUNCED, (MAX_DEBOUNCE, b"2s")], f"must not be less than {DEBOUNCE}"),
        ([*DEBOUNCED, (DEBOUNCE, b"3s")], "already has this header"),
    ],
)
def test_headers_that_do_not_fit_together_are_refused(headers, reason):
    with pytest.raises(InvalidJobHeader, match=reason):
        with_due_time(tuple(headers), NOW_MS)


def test_the_longest_wait_is_ten_times_the_debounce_by_default():
    assert read_conditions(DEBOUNCED, 0).max_debounce_ms == 30_000
    assert read_conditions([*DEBOUNCED, (MAX_DEBOUNCE, b"4s")], 0).max_debounce_ms == 4_000


def test_a_debounced_job_gets_its_due_time_once():
    stored = with_due_time(DEBOUNCED, NOW_MS)
    assert stored == (*DEBOUNCED, (DUE, b"%d" % (NOW_MS + 3_000)))
    assert with_due_time(stored, NOW_MS + 1) is stored
    assert not counts_from_arrival(stored)


def test_a_delay_takes_the_place_of_the_debounce():
    assert with_due_time(((DELAY, b"1s"), *DEBOUNCED), NOW_MS) == ((DUE, b"%d" % (NOW_MS + 1_000)), *DEBOUNCED)


def test_a_debounced_job_that_was_stored_without_a_due_time_counts_from_its_arrival():
    assert read_job_headers(DEBOUNCED, NOW_MS)[0] == NOW_MS + 3_000
    assert counts_from_arrival(DEBOUNCED)
    assert may_have_delays(DEBOUNCE.encode())
