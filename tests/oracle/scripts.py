"""The scripted sequences, in the language of playing.py.

They are written for the old protocol. For transaction version 2 the steps `add` and `add-group` are left out, since
Produce and TxnOffsetCommit do their work.
"""

import re

from tests.oracle.playing import Script
from tests.oracle.producers import PROTOCOLS

_OPEN = "A init, A add 0, A produce 0"
_PENDING = "A init, A add-group, A offset 0"
_NEXT = "A add 0, A produce 0, A commit"
_STABLE = "c join, c sync"
_TWO_CONSUMERS = "m join, m heartbeat, n join, m heartbeat, m heartbeat, n heartbeat"
"""Afterwards m has partition 0, which it also had in its earlier epoch, and n has partition 1."""

_TRANSACTIONS = {
    "commit": f"{_OPEN}, A add 1, A produce 1, describe, read, A commit",
    "abort": f"{_OPEN}, A abort, read, {_NEXT}",
    "commit offsets": f"{_PENDING}, offsets, A commit",
    "abort offsets": f"{_PENDING}, A abort, offsets, A add-group, A offset 1, A commit",
    "pending offset over a committed one": f"c offset 0, {_PENDING}, offsets, A abort",
    "plain commit after a pending offset": f"{_PENDING}, c offset 0, offsets, A commit",
    "commit nothing": f"A init, A commit, {_NEXT}",
    "abort nothing": f"A init, A abort, A retry, {_NEXT}",
    "end nothing after a commit": f"{_OPEN}, A commit, A commit, A abort, A abort, A commit",
    "end nothing after an abort": f"{_OPEN}, A abort, A commit, A abort",
    "no init": "A add 0, A add-group, A commit, A abort",
    "invalid timeouts": "A init 0, A init 900001, A init 900000",
    # Retries, and copies that arrive late.
    "retry everything": "A init, A retry, A add 0, A retry, A produce 0, A retry, A add-group, A retry, A offset 0,"
    " A retry, A commit, A retry, A retry",
    "retry an abort": f"{_OPEN}, A abort, A retry, {_NEXT}",
    "abort with the epoch of a commit": f"{_OPEN}, A commit, A abort stale",
    "commit with the epoch of an abort": f"{_OPEN}, A abort, A commit stale",
    "late produce after a commit": f"{_OPEN}, A commit, A late 1, read, {_NEXT}",
    "late produce after an abort": f"{_OPEN}, A abort, A late 1, read, {_NEXT}",
    "new produce after an abort": f"{_OPEN}, A abort, A produce 0 stale, read, {_NEXT}",
    "late offset after an abort": f"{_PENDING}, A abort, A late 1, offsets, A add-group, A offset 1, A commit",
    "late commit in the next transaction": f"{_OPEN}, A commit, A produce 0, A late 1, describe, A abort",
    "bump with the epoch of a commit": f"{_OPEN}, A commit, A bump stale, {_NEXT}",
    # Fencing.
    "fenced while idle": "A init, B init, A add 0, A produce 0, A add-group, A offset 0, A commit, A abort, A bump",
    "fenced in a transaction": f"{_OPEN}, A add-group, A offset 0, B init, describe, A produce 0, A produce 1,"
    " A offset 0, A add 1, A add-group, A commit, A abort, A bump, B add 0, B produce 0, B commit",
    "fenced in the successor's transaction": f"{_OPEN}, B init, B add 0, B produce 0, B add-group, B offset 1,"
    " A produce 0, A offset 0, A abort, A commit, B commit",
    "bump in the successor's transaction": f"{_OPEN}, B init, B add 0, B produce 0, A bump",
    "fenced after a commit": f"{_OPEN}, A commit, B init, A retry, A abort, A bump, B add 0, B produce 0, B commit",
    "fenced producer retries a stored batch": f"{_OPEN}, B init, A retry",
    # KIP-360.
    "bump": f"{_OPEN}, A abort, A bump, A retry, {_NEXT}",
    "bump in a transaction": f"{_OPEN}, A bump, describe, A retry, {_NEXT}",
    "bump twice": f"A init, A bump, A bump, A late 1, {_NEXT}",
    "late bump in the next transaction": "A init, A bump, A add 0, A produce 0, A bump stale, describe, A commit",
    "end with the epoch before a bump": "A init, A bump, A abort stale, A commit stale, A produce 0 stale",
    "bump after a takeover": f"{_OPEN}, A commit, B init, A bump, {_NEXT}, B add 0, B produce 0, B commit",
    "retry a bump after a takeover": "A init, A bump, B init, A retry, B add 0, B produce 0, B commit",
    # Timeouts.
    "timeout then abort": f"{_OPEN}, timeout, describe, read, A abort, A retry, {_NEXT}",
    "timeout then commit": f"{_OPEN}, timeout, A commit, A abort, A bump, {_NEXT}",
    "timeout then produce": f"{_OPEN}, timeout, A produce 0, A add 1, A produce 1, A abort, A bump, {_NEXT}",
    "timeout then offset": f"{_PENDING}, timeout, offsets, A offset 0, A add-group, A abort, A bump, {_NEXT}",
    "timeout then bump": f"{_OPEN}, timeout, A bump, A retry, {_NEXT}",
    "end nothing after a timeout and a bump": f"{_OPEN}, timeout, A bump, describe, A abort stale, A abort",
    "timeout then takeover": f"{_OPEN}, timeout, B init, A abort, A bump, B add 0, B produce 0, B commit",
    "timeout of a later transaction": f"{_OPEN}, A commit, A add 0, A produce 0, timeout, A abort, A bump, {_NEXT}",
    # Sequence numbers.
    "gap in a transaction": f"{_OPEN}, A produce 0 gap, A produce 0, A commit",
    "gap at the start": "A init, A add 0, A produce 0 gap, A abort",
    "gap in the next transaction": f"{_OPEN}, A commit, A add 0, A produce 0 gap, A abort",
    "idempotent batch in a transaction": f"{_OPEN}, A produce 0 outside, A commit",
    "idempotent batch between transactions": f"{_OPEN}, A commit, A produce 0 outside, {_NEXT}",
    # Readers.
    "records behind an open transaction": f"I init, I produce 0, {_OPEN}, I produce 0, read, A abort",
    "offsets by time": f"I init, I produce 0, {_OPEN}, I produce 0, find-time 2, find-time 3, find-time 6,"
    " find-time latest, find-time largest, find-time 3 uncommitted, find-time latest uncommitted, A commit,"
    " find-time 3, find-time 6",
    # Groups.
    "classic member": f"{_STABLE}, A init, A add-group, A offset 0 c, A offset 1 c future, A commit",
    "classic group waits for sync": "c join, A init, A add-group, A offset 0 c, c offset 1, A commit",
    "classic group waits for joins": f"{_STABLE}, d join, A init, A add-group, A offset 0 c, c offset 1, A commit",
    "earlier generation": f"{_STABLE}, d join, c join, A init, A add-group, A offset 0 c earlier, c sync,"
    " A offset 0 c earlier, A offset 1 c, A commit",
    "classic member has left": f"{_STABLE}, c leave, A init, A add-group, A offset 0 c, A commit",
    "no member of a classic group": f"{_STABLE}, {_PENDING}, A commit",
    "member of no group": "A init, A add-group, A offset 0 m future, A offset 1 m, A commit",
    "consumer member": "m join, A init, A add-group, A offset 0 m, A offset 1 m future, A commit",
    "earlier member epoch": f"{_TWO_CONSUMERS}, A init, A add-group, A offset 0 m earlier, A offset 1 m earlier,"
    " A commit",
    "partition is being revoked": "m join, n join, m heartbeat, A init, A add-group, A offset 1 m, A commit",
    "partition came back": f"{_TWO_CONSUMERS}, n leave, m heartbeat, A init, A add-group, A offset 0 m earlier,"
    " A offset 1 m earlier, A commit",
    "consumer member has left": "m join, m leave, A init, A add-group, A offset 0 m, A commit",
    "no member of a consumer group": f"m join, {_PENDING}, A commit",
    "delete a group with pending offsets": f"{_PENDING}, delete-group, offsets, A commit",
    "delete a group with aborted offsets": f"{_PENDING}, A abort, delete-group",
    "delete a pending offset": f"c offset 0, {_PENDING}, delete-offset 0, offsets, A commit",
}

_OLD_PROTOCOL = {
    "produce without add": f"A init, A produce 0, A add 1, A produce 0, A abort, {_NEXT}",
    "offset without add": "A init, A offset 0, A add 0, A offset 0, A abort",
    "late bump after a transaction": f"A init, A bump, {_NEXT}, A bump stale",
    "produce after the end": f"{_OPEN}, A commit, A produce 0",
}

_WITHOUT_TRANSACTIONS = {
    "idempotent retries": "I init, I produce 0, I retry, I produce 0, I late 1, I produce 0 gap, I produce 0",
    "retry of an old batch": f"I init, {'I produce 0, ' * 6} I late 4, I late 5",
    "idempotent gap at the start": "I init, I produce 0 gap, I produce 0",
    "idempotent bump": "I init, I produce 0, I bump, I produce 0, I produce 0 stale, J init, J produce 0",
    "classic rebalance": f"{_STABLE}, c heartbeat, d join, c heartbeat, c offset 0, c join, c heartbeat, d offset 1,"
    " c sync, d sync, c heartbeat earlier, c sync earlier, c offset 0 earlier, d offset 1, d leave, c heartbeat,"
    " d heartbeat, d offset 1, c join",
    "classic retries": "c join, c join, c sync, c sync, d join, c join, c sync, d join, c join, d join,"
    " c leave, c leave",
    "commit from outside a classic group": f"d offset 0, {_STABLE}, d offset 1, delete-group, delete-offset 0,"
    " c leave, d offset 1, delete-offset 0, offsets, delete-group, delete-group",
    "consumer rebalance": f"{_TWO_CONSUMERS}, m offset 0, m offset 0 earlier, m offset 1 earlier, m offset 0 future,"
    " n offset 1, n leave, n offset 1, n heartbeat, m heartbeat",
    "consumer retries": f"{_TWO_CONSUMERS}, m heartbeat earlier, m heartbeat future, m heartbeat, m join, m leave,"
    " m leave",
    "earlier epoch after joining again": "m join, n join, m join, m heartbeat earlier",
    "member of an unknown group": "m leave, m offset 0 future, c offset 0, c offset 0 future",
    "commit from outside a consumer group": "m join, c offset 0, delete-group, delete-offset 0, m leave, c offset 0",
}


DELIBERATE = {
    "fenced_init": ("bump in the successor's transaction", "late bump in the next transaction"),
    "late_init": ("late bump after a transaction",),
    "superseded_offset": ("plain commit after a pending offset",),
    "first_sequence": ("gap at the start", "idempotent gap at the start"),
    "after_late_batch": tuple(
        f"late produce after {end} ({each})" for end in ("a commit", "an abort") for each in ("2.5", "3.9")
    ),
    "epoch_before_rejoin": ("earlier epoch after joining again",),
    "unknown_group": ("member of an unknown group", "delete a group with aborted offsets"),
}
"""For each deliberate difference, the start of the names of the scripts that show it."""


def script(protocol: str, text: str) -> Script:
    """A script for a protocol, without the steps that its clients do not send."""
    if not PROTOCOLS[protocol].adds_explicitly:
        text = ",".join(step for step in text.split(",") if not re.match(r"\s*[AB] add", step))
    return Script(protocol, text)


SCRIPTS = {
    **{f"{name} ({each})": script(each, text) for name, text in _TRANSACTIONS.items() for each in PROTOCOLS},
    **{f"{name} ({each})": script(each, text) for name, text in _OLD_PROTOCOL.items() for each in ("2.5", "3.9")},
    **{name: script("4.4", text) for name, text in _WITHOUT_TRANSACTIONS.items()},
}
