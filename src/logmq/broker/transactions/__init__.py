"""Transactions: records in several partitions, and the offsets that were read for them, are committed atomically.

    transaction.py    the state of one transactional id, and how requests change it
    table.py          all of them, stored in `__transaction_state`
    archive.py        the idle ones, compressed
    ending.py         makes the outcome known to partitions and groups
    coordinator.py    the transactional ids of one partition of that topic
    hanging.py        ends those that no coordinator will end, after damage or a restore
    holding.py        finds the open ones that block readers
    atomic_writes.py  atomic writes, for clients without a transactional id
    transactions.py   the operations on transactions, routed to their coordinator

To end a transaction, every partition gets a marker. If this broker leads all of them, that is one atomic append.
Otherwise the decision is stored first, so that a new coordinator can continue where the last one has stopped.

The partitions keep what belongs to a transaction, and hide it from readers (storage/engine.py).
"""
