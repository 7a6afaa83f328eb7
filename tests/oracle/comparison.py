"""Compares LogMQ's answers with Kafka's, and recognises the differences that are deliberate."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.oracle.playing import Script

_NO_SUCH_MEMBER = {"GROUP_ID_NOT_FOUND", "UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"}


class Exchange(NamedTuple):
    """A step and both answers to it."""

    step: str
    kafka: str
    logmq: str


class UnexpectedDifference(AssertionError):
    """The last of the exchanges has different answers."""

    def __init__(self, protocol: str, exchanges: Sequence[Exchange]) -> None:
        self.exchanges = exchanges
        lines = [f"{number:3} {each.step}: {each.kafka}" for number, each in enumerate(exchanges, 1)]
        super().__init__(
            "\n".join(
                [
                    f"Kafka, with the requests of a {protocol} client:",
                    *lines,
                    f"but LogMQ answers: {exchanges[-1].logmq}",
                ]
            )
        )


def _spares_the_successor(one: Exchange, _: Sequence[Exchange]) -> bool:
    refused = re.fullmatch(r"(PRODUCER_FENCED|INVALID_PRODUCER_EPOCH), leaves CompleteAbort \[\]", one.kafka)
    return refused is not None and one.logmq.startswith(f"{refused[1]}, leaves Ongoing")


def _asks_to_repeat(one: Exchange, _: Sequence[Exchange]) -> bool:
    return one.logmq == "NOT_ENOUGH_REPLICAS" and one.kafka.startswith(("ok offset", "OUT_OF_ORDER_SEQUENCE_NUMBER"))


def _fences_a_late_bump(one: Exchange, before: Sequence[Exchange]) -> bool:
    """Kafka repeats an answer that it gave before a transaction began."""
    is_fenced = re.match(r"(PRODUCER_FENCED|INVALID_PRODUCER_EPOCH), leaves Complete", one.logmq) is not None
    answers = [each.kafka for each in before]
    since = before[answers.index(one.kafka) :] if one.kafka in answers else ()
    return is_fenced and any(" add" in each.step and each.kafka == "ok" for each in since)


def _forgets_a_refused_batch(one: Exchange, before: Sequence[Exchange]) -> bool:
    was_refused = any(each.kafka in {"INVALID_TXN_STATE", "TRANSACTION_ABORTABLE"} for each in before)
    is_stored = one.kafka == "OUT_OF_ORDER_SEQUENCE_NUMBER" and one.logmq.startswith("ok offset")
    return was_refused and is_stored and "gap" not in one.step


def _returns_a_later_offset(one: Exchange, before: Sequence[Exchange]) -> bool:
    """An offset is the number of the step that committed it, which must be the last to commit one for its partition."""
    if one.step != "offsets" or one.kafka.partition(";")[2] != one.logmq.partition(";")[2]:
        return False
    stable = zip(one.kafka.partition(";")[0].split(), one.logmq.partition(";")[0].split(), strict=True)
    for partition, (kafka, logmq) in enumerate(stable):
        commits = [n for n, each in enumerate(before, 1) if f"offset {partition}" in each.step and each.kafka == "ok"]
        is_last_and_plain = commits and logmq == str(commits[-1]) and before[commits[-1] - 1].step[0].islower()
        if kafka != logmq and not (kafka == "UNSTABLE_OFFSET_COMMIT" and is_last_and_plain):
            return False
    return True


def _has_no_such_group(one: Exchange, _: Sequence[Exchange]) -> bool:
    if one.step.startswith("delete-"):
        return (one.kafka, one.logmq) == ("ok", "GROUP_ID_NOT_FOUND")
    return one.kafka in {"GROUP_ID_NOT_FOUND", "UNKNOWN_MEMBER_ID"} and one.logmq in _NO_SUCH_MEMBER


def _forgets_epochs_on_rejoin(one: Exchange, before: Sequence[Exchange]) -> bool:
    joins = [each.step for each in before if each.step in {"m join", "n join"} and each.step[0] in one.step.split()]
    is_refused = one.logmq in {"FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION"}
    return len(joins) > 1 and one.step.endswith("earlier") and one.kafka.startswith("ok") and is_refused


RECOGNISERS: dict[str, Callable[[Exchange, Sequence[Exchange]], bool]] = {
    "fenced_init": _spares_the_successor,
    "late_init": _fences_a_late_bump,
    "first_sequence": _asks_to_repeat,
    "after_late_batch": _forgets_a_refused_batch,
    "superseded_offset": _returns_a_later_offset,
    "unknown_group": _has_no_such_group,
    "epoch_before_rejoin": _forgets_epochs_on_rejoin,
}
"""For rows of the compatibility page's table of differences: whether an exchange, after those before it, is one."""

_SAME_EFFECT = {"superseded_offset", "unknown_group"}
"""Differences after which both brokers still have the same records and offsets."""


def compare(script: Script, kafka: Sequence[str], logmq: Sequence[str]) -> set[str]:
    """Assert that the answers differ only deliberately, and return the names of the differences.

    The comparison ends with a difference that leaves the brokers in different states.
    """
    exchanges = list(map(Exchange._make, zip(script.steps, kafka, logmq, strict=True)))
    found: set[str] = set()
    for count, one in enumerate(exchanges):
        if one.kafka == one.logmq:
            continue
        name = next((name for name, recognises in RECOGNISERS.items() if recognises(one, exchanges[:count])), None)
        if name is None:
            raise UnexpectedDifference(script.protocol, exchanges[: count + 1])
        found.add(name)
        if name not in _SAME_EFFECT:
            break
    return found
