"""How a copy, an export or an emptying treats the records that an open transaction hides: it waits, and then fails."""

from collections.abc import Iterable, Mapping

from logmq.wire.http.topics import OpenTransactionAnswer

TRANSACTION_WAIT_S = 10.0
"""Working producers end their transactions much sooner. That of a dead producer may stay open for many minutes."""
TRANSACTION_OPEN = "TRANSACTION_OPEN"
"""The code of the error."""


def hidden_records(transactions: Iterable[OpenTransactionAnswer], ends: Mapping[int, int]) -> str | None:
    """Name the first transaction that hides records before `ends`, which are by partition. None if there is none."""
    hiding = next((one for one in transactions if one.first_offset < ends.get(one.partition, 0)), None)
    if hiding is None:
        return None

    producer = f"producer {hiding.producer_id}"
    owner = producer if hiding.transactional_id is None else f"{hiding.transactional_id!r} ({producer})"
    return (
        f"an open transaction of {owner} hides the messages of {hiding.topic}/{hiding.partition} from offset"
        f" {hiding.first_offset} on"
    )


def hidden_records_problem(transactions: Iterable[OpenTransactionAnswer], ends: Mapping[int, int]) -> str | None:
    """The error after a wait in vain for the `hidden_records`. None if there are none."""
    hidden = hidden_records(transactions, ends)
    if hidden is None:
        return None
    return (
        f"{hidden}, and has not ended within {TRANSACTION_WAIT_S:g} s, so nothing was done;"
        " try again when the transaction has ended or timed out"
    )
