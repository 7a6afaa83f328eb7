"""The state of a queue in memory. Nothing here does I/O or reads a clock.

A job that ends can leave a *result*, which is the value that it has returned, and a *record*, which says how it has
ended. Both are *unmoved* while they are only in the state, and not yet in the queue's results topic.

Changes are stored as *rows* of the state log. A *snapshot* is the rows that rebuild a whole state. To *capture* a part
of the state is to fix what a snapshot will have of it, although the queue goes on changing while the rows are made.

state.py             the durable state, and the effect of each change on it
partition_state.py   the unfinished jobs of one partition
facts.py             the table of what else is known about each of them
fact_lists.py        the type of each of those facts, with its accessors
changes.py           the changes; values.py has what they and the state are made of
computed_headers.py  the job headers that workers have computed
runs.py              bookmarks, and the counts of a job's earlier runs
summary.py           what the attempts add up to, by task, release, cause and minute
job_list.py          millions of jobs in little memory
ranked_list.py       ready jobs by priority
level.py             the order in which the ready jobs of one priority start
zones.py             the priorities of the messages that were searched
bundle_places.py     where the copies of old messages are
trees.py             the counts of the trees that have members in the queue
tree_ids.py          the deduplication ids of their members
lone_roots.py        the trees that have only an unfinished root, in little memory
packed_roots.py      the uuid of a root as bytes
packed_table.py      a hash table for millions of such uuids
stored_limits.py     reads the limits that release 0.14 has stored
stored_spellings.py  reads the second spellings of keys that earlier releases have stored
dedup_ids.py         the deduplication ids that were seen lately
"""
