"""The stored forms of queues.

state_log.py       stores the changes, and snapshots
log_format.py      the order of the rows in the log, and the two forms of a snapshot
replay.py          rebuilds the queues from those rows
snapshots.py       the rows that rebuild a state
rows.py            the stored form of the changes that share one kind of row
unstored_ends.py   the jobs whose ends have yet to be stored
merging.py         joins two states when unreadable rows have come back
stored_ends.py     the messages of a results topic
"""
