"""Turns the messages of a topic into jobs.

Throughout, `index` is the index of a partition, and `state.occupied` has the partitions that may have jobs.
`logs.alone` is True on a single broker. `Queue.topic` raises if the queue was closed, or its topic replaced.

A *chunk* is what one read of a partition returns. Its `Window` has the `offsets` at which its batches begin, and their
`headers`, each with its position. A *plain* topic has frames instead of batches, and its offsets count bytes.
A scan of a window finds single `Message`s, and *runs* of consecutive messages that become jobs in the same way.
A `RankedRun` has priorities, and a `KeyedRun` has exclusive keys, limits or trees.

intake.py            follows the topic, and decides which messages to read when
chunks.py            reads them, up to the limit on reading ahead
priority_search.py   decides when the backlog is searched for priorities, and reads urgent messages out of turn
admission.py         enters messages as jobs: due times, priorities and duplicates
deduplication.py     finds the messages that repeat an id
new_jobs.py          sorts new jobs into the lists of the state
lookahead.py         searches unread messages for priorities, and chooses what to read first
new_messages.py      knows which partitions may have unread messages
backlog.py           counts the unread messages
unstable.py          the jobs behind an open transaction
isolation.py         hides aborted messages that were read ahead uncommitted
damage.py            keeps the jobs whose messages cannot be read
unread_children.py   finds the jobs with parents among the unread messages
key_reader.py        rebuilds the chains of key order after a queue is loaded
"""
