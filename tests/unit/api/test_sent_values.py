"""A value arrives unchanged in another process, or is refused, or its change is logged and a strict task refuses it."""

import json
import logging
import random
import subprocess
import sys
from collections import Counter
from contextlib import suppress

import pytest
from pydantic import TypeAdapter
from tests.integration.broker import environment
from tests.needs import ROOT
from tests.unit.api.sent_values import PASSWORD, kind_of
from tests.unit.api.task_values import described, shown, signature

from logmq.api.task_queue import messages

VALUES_PER_TYPE = 4


def made_twice(kind, seed):
    """A value, and how it looks beforehand. Looking at the value itself would use up its iterators."""
    value = kind.make(random.Random(seed))
    return value, described(kind.make(random.Random(seed)))


def through_pydantic(kind, seed):
    """What pydantic alone makes of the value. A task has to accept whatever that carries unchanged."""
    with suppress(Exception):
        adapter = TypeAdapter(kind.annotation)
        stored = adapter.dump_json(kind.make(random.Random(seed)), round_trip=True)
        return described(adapter.validate_json(stored, by_name=True))


def send(kind, seed, caplog):
    """The outcome, the message, and what the task should get."""
    value, expected = made_twice(kind, seed)
    caplog.clear()
    try:
        message = messages.encode(signature(kind.annotation, keep_result=False).call_of([value], {}))
    except TypeError:
        if through_pydantic(kind, seed) == expected:
            raise
        return "refused", None, None

    strict = signature(kind.annotation, keep_result=False, strict=True)
    again = kind.make(random.Random(seed))
    if any(record.levelno == logging.WARNING for record in caplog.records):
        with pytest.raises(TypeError):
            strict.call_of([again], {})
        return "logged", message, None

    assert PASSWORD not in shown(strict, again)
    return "unchanged", message, expected


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.filterwarnings("ignore")  # of pydantic, about the generated classes
@pytest.mark.parametrize("seeds", [range(400), pytest.param(range(400, 8000), marks=pytest.mark.long)], ids=str)
def test_no_value_changes_silently(seeds, caplog):
    outcomes = Counter()
    sent = []
    for seed in seeds:
        try:
            kind = kind_of(random.Random(seed))
            for number in range(VALUES_PER_TYPE):
                kind.make(random.Random(number))
        except Exception:  # pydantic refuses the type or the value, such as a struct within a model
            continue
        for number in range(VALUES_PER_TYPE):
            print(f"seed {seed}, value {number}")
            outcome, message, expected = send(kind, number, caplog)
            outcomes[outcome] += 1
            if message is not None:
                sent.append((seed, message.decode(), expected))

    lines = "".join(json.dumps([seed, message]) + "\n" for seed, message, _ in sent)
    command = [sys.executable, "-m", "tests.unit.api.sent_values"]
    variables = environment({"PYTHONHASHSEED": "1"})
    answers = subprocess.check_output(command, input=lines, text=True, cwd=ROOT, env=variables).splitlines()

    wrong = []
    for (seed, message, expected), arrived in zip(sent, map(json.loads, answers), strict=True):
        if arrived.startswith("raised") or expected not in (None, arrived):
            wrong.append(f"seed {seed}: {message}\nsent    {expected}\narrived {arrived}")
    assert not wrong, "\n".join(wrong)
    assert outcomes["unchanged"] > outcomes["logged"] + outcomes["refused"]
    assert min(outcomes["logged"], outcomes["refused"]) > 0
