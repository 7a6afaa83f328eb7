"""Trees: a root job, and all the jobs that it has started. Decision 47 has the reasons.

trees.py           listens to the queues of a group, and answers the gate and the tools
ledger.py          adds up the parts that the queues store (state/trees.py), and changes them
endings.py         decides when a tree has ended, with the help of these four:
outbox_checks.py   asks whether outboxes have members
unread.py          finds the members among the messages that the queues have not read
member_counts.py   keeps their numbers in little memory
unqueued.py        finds the members that were sent to a deleted queue
cancelling.py      cancels the members of cancelled trees
expiry.py          forgets trees that have ended
"""
