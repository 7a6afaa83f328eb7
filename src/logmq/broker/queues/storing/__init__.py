"""The stored forms of queues.

A *state log* stores the changes of several queues as *rows*, in which each queue is named by its *number*. A *snapshot*
is the rows that rebuild the whole state, so that the older rows can be *trimmed*, which deletes them. A *commit* is one
durable write of the broker's store, which all that is appended at that time shares.

A job's *result* is the value that it has returned, and a *record* says how the job or an attempt has ended. Both are
*unmoved* while they are only in the state log, and not yet in the queue's results topic.

state_log.py       stores the changes, and snapshots
log_format.py      the order of the rows in the log, and the two forms of a snapshot
replay.py          rebuilds the queues from those rows
snapshots.py       the rows that rebuild a state
rows.py            the stored form of the changes that share one kind of row
unstored_ends.py   the jobs whose ends have yet to be stored
merging.py         joins two states when unreadable rows have come back
stored_ends.py     the messages of a results topic
"""
