"""An account is the history of its key. Its name ends in its currency, as in `ada.EUR`."""

from dataclasses import dataclass

import logmq

DEDUP_ID = "logmq-job-dedup-id"
"""The header in which a message keeps its `dedup_id`."""


@dataclass
class Transfer:
    to: str
    cents: int
    """In the currency of the receiving account."""


@dataclass
class Entry:
    account: str
    cents: int
    """Negative if money leaves the account."""
    transfer: Transfer | None = None


class InsufficientFunds(Exception):
    pass


mq = logmq.Client()
accounts = mq.topic("accounts", Entry)


def post(operation: str, entry: Entry) -> None:
    """Add an entry to its account, unless this operation is there already. Raises `InsufficientFunds`."""
    while True:
        history = list(accounts.read(key=entry.account))
        if any(event.headers[DEDUP_ID] == operation for event in history):
            return
        if sum(event.value.cents for event in history) + entry.cents < 0:
            raise InsufficientFunds(entry.account)

        last = history[-1] if history else None
        try:
            accounts.send(entry, key=entry.account, if_last=last, dedup_id=operation)
        except logmq.Conflict:
            continue  # another writer was faster, so decide again
        return


@accounts.handler(group="transfers", never_skip=True)
def credit(event: logmq.Record[Entry]) -> None:
    """Complete a transfer. A second call for the same event finds its credit in the history."""
    if (transfer := event.value.transfer) is not None:
        post(f"credit/{event.key}/{event.headers[DEDUP_ID]}", Entry(transfer.to, transfer.cents))
