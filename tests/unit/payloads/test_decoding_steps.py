"""What decoding a record without a schema costs, in steps."""

import sys
import time
from collections import Counter

from tests.support.steps import Steps, check_budget

from logmq.config.payload_encoding import PayloadEncoding
from logmq.payloads.budget import DecodingBudget
from logmq.payloads.fields import decode, key_of, value_of
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_thread

AUTO = PayloadEncoding("auto")


def test_a_text_key_and_a_json_value_stay_within_their_budget():
    record = BatchRecord(0, 0, b"ada", b'{"total": 7}')
    budget = DecodingBudget()
    steps = Steps({}, lambda: "broker")

    earlier = sys.getprofile()
    sys.setprofile(steps)
    try:
        decode(key_of(record, AUTO), None, budget)
        decode(value_of(record, AUTO), None, budget)
    finally:
        sys.setprofile(earlier)
    check_budget(steps.counts, {"broker: calls": 22})


async def test_quick_steps_on_a_thread_do_not_read_its_clock(monkeypatch):
    """Each reading is a system call."""
    reads = Counter()
    monkeypatch.setattr(time, "perf_counter", lambda: 0.0)
    monkeypatch.setattr(time, "thread_time", lambda: reads.update(["thread_time"]) or 0.0)

    assert await in_thread(iter(range(100))) == list(range(100))
    assert reads["thread_time"] == 1
