"""A value arrives unchanged in another process, or is refused. Only with `strict=False` may it change."""

import json
import random
import re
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


def with_allowed_changes(description):
    """A tuple may arrive as a list, a member as its equal value, and a `datetime` without the name of its zone."""
    description = description.replace("Size <Size.SMALL: 's'>", "str 's'").replace("Level <Level.LOW: 1>", "int 1")
    return re.sub(r"\w+/\w+(?=['\"]+\])", "", description).replace("tuple [", "list [")


def send(kind, seed):
    """The outcome, the message, and what the task should get."""
    value, expected = made_twice(kind, seed)
    try:
        message = messages.encode(signature(kind.annotation, keep_result=False, strict=False).call_of([value], {}))
    except TypeError:
        if through_pydantic(kind, seed) == expected:
            raise
        return "refused", None, None

    try:
        visible = shown(signature(kind.annotation, keep_result=False), kind.make(random.Random(seed)))
    except TypeError:
        return "changed", message, None

    assert PASSWORD not in visible
    return "unchanged", message, expected


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.filterwarnings("ignore")  # of pydantic, about the generated classes
@pytest.mark.parametrize("seeds", [range(400), pytest.param(range(400, 8000), marks=pytest.mark.long)], ids=str)
def test_no_value_changes_silently(seeds):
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
            outcome, message, expected = send(kind, number)
            outcomes[outcome] += 1
            if message is not None:
                sent.append((seed, message.decode(), expected))

    lines = "".join(json.dumps([seed, message]) + "\n" for seed, message, _ in sent)
    command = [sys.executable, "-m", "tests.unit.api.sent_values"]
    variables = environment({"PYTHONHASHSEED": "1"})
    answers = subprocess.check_output(command, input=lines, text=True, cwd=ROOT, env=variables).splitlines()

    wrong = []
    for (seed, message, expected), arrived in zip(sent, map(json.loads, answers), strict=True):
        if expected not in (None, arrived) and with_allowed_changes(expected) == with_allowed_changes(arrived):
            outcomes["allowed"] += 1
            assert arrived.count("tuple [") <= expected.count("tuple [")
        elif arrived.startswith("raised") or expected not in (None, arrived):
            wrong.append(f"seed {seed}: {message}\nsent    {expected}\narrived {arrived}")
    assert not wrong, "\n".join(wrong)
    assert outcomes["unchanged"] > outcomes["changed"] + outcomes["refused"] + 10 * outcomes["allowed"]
    assert min(outcomes["changed"], outcomes["refused"]) > 0
