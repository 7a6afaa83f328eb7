"""Trees: a root job, and all the jobs that it has started. Decision 47 has the reasons.

trees.py           listens to the queues of a group, and answers the gate and the tools
ledger.py          adds up the parts that the queues store (state/trees.py), and changes them
endings.py         decides when a tree has ended, with the help of these four:
outbox_checks.py   asks whether outboxes have members
unread.py          finds the members among the messages that the queues have not read
member_counts.py   keeps their numbers in little memory
unqueued.py        finds the members that were sent to a deleted queue
cancelling.py      cancels the members of cancelled trees
listing.py         chooses the trees for a page of their list
expiry.py          forgets trees that have ended

A tree is named by its `root`, the uuid of its root job. It is *open* until a check finds that it has ended, and a late
or retried member opens it again. An *outbox* is a table in an application's database, in which new jobs wait until a
relay sends them to the broker. A queue's *load* is when this broker has read the queue's stored state.

Each part has a `number` in its queue. A partition's `members` lists its members that are not buried, each with that
number as its value. A part is *lone* while it has only an unfinished root. `state.trees.part_of` finds all parts, and
`state.trees.by_root` has those that are not lone.
"""
