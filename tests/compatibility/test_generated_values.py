"""Generated values that 0.10.0 accepted are stored and received as they were then, when no plan took part.

Only corrections may differ: a value that 0.10.0 refused may be accepted, and one that it changed may arrive as it
was sent. An event is refused if its decimals or bytes would be read back as text.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.compatibility.releases import sources_of
from tests.integration.broker import environment
from tests.needs import ROOT

pytestmark = [pytest.mark.needs("git-history"), pytest.mark.timeout(1800)]

WITHOUT_PLANS = "294ee3b7"
PROGRAM = Path(__file__).with_name("generated_values.py")
KNOWN_DIFFERENCES = {
    1943: "a field under a serialization alias now counts as set, as it was sent; other parts still change",
}
"""By seed."""
UNRESTORED = re.compile(r"""raised TypeError: value.* is (Decimal\(|b').*, but would be read back as '""")
"""The refusal of an event whose decimals or bytes no annotation restores."""
EXPECTED_CASES = [
    r'"\t:1',
    r'"\t: ',
    r'"\t:\t ',
    r'"\t:\t"',
    "is not a valid",
    "would be read back as",
    "changes from",
    "only the current offset",
    "hush",
]
"""The four marks, the kinds of refusals and of warnings, and a secret."""


def outcomes(sources: Path, seeds: range) -> list:
    command = [sys.executable, PROGRAM, str(seeds.start), str(seeds.stop)]
    variables = environment({"PYTHONPATH": str(sources), "PYTHONHASHSEED": "0"})  # for the order of sets
    values = []
    for seed, step, outcome in map(json.loads, subprocess.check_output(command, env=variables).splitlines()):
        if step == "sent":
            values.append({"seed": seed})
        if step != "declare":
            values[-1][step] = outcome
    return values


def is_refusal(outcome: str) -> bool:
    return outcome.startswith("raised")


def bytes_of(encoding: str) -> str:
    return re.sub(r", (NoneType None|Change\(str .*\))\)$", "", encoding)


def private_parts(value: str) -> list[str]:
    """0.10.0 overlooked that the list in a private attribute had grown."""
    return re.findall(r"'_seen', list\(.*?\)", value)


def compare_messages(old: str, new: str, seed: int) -> None:
    """pydantic now takes the events that msgspec cannot carry, and gives its own reasons."""
    if not is_refusal(old):
        assert new == old or UNRESTORED.match(new), seed
    elif is_refusal(new):
        assert new == old or new.startswith("raised TypeError"), seed


def compare(old: dict, new: dict) -> None:
    for step in ("sent", "bookmark"):
        assert new[step] == old[step], old["seed"]
    compare_messages(old["message"], new["message"], old["seed"])
    if is_refusal(old.get("argument", "raised")):
        return

    as_sent = f"tuple({old['sent']}, NoneType None)"
    if new["received"] != old["received"]:
        has_corrected_private = (
            private_parts(old["received"]) != private_parts(new["received"]) == private_parts(as_sent)
        )
        assert new["received"] == as_sent or has_corrected_private, old["seed"]
        return

    for step in ("argument", "result"):
        if not is_refusal(old[step]):
            assert bytes_of(new[step]) == bytes_of(old[step]), old["seed"]

    # 0.10.0 replaced a default under a `serialization_alias`, and took the mask of a default's secret for the secret.
    has_corrected_default = '"out"' in old["argument"] or "**********" in old["argument"]
    readers = ["received"] if has_corrected_default else [step for step in old if step.startswith("received")]
    for step in readers:
        assert new[step] == old[step] or (is_refusal(old[step]) and is_refusal(new[step])), old["seed"]
    if not has_corrected_default:
        assert new["secrets"] == old["secrets"], old["seed"]


@pytest.mark.parametrize("seeds", [range(200), pytest.param(range(200, 5000), marks=pytest.mark.long)], ids=str)
def test_bytes_and_values_are_unchanged(tmp_path_factory, seeds):
    before = outcomes(sources_of(WITHOUT_PLANS, tmp_path_factory.getbasetemp()), seeds)
    for old, new in zip(before, outcomes(ROOT / "src", seeds), strict=True):
        if old["seed"] not in KNOWN_DIFFERENCES:
            compare(old, new)

    arguments = "\n".join(value.get("argument", "") for value in before)
    assert [case for case in EXPECTED_CASES if case not in arguments] == []
