"""Consumer groups: their members, the partitions that each member reads, and the offsets that the group has committed.

A group uses one of two protocols. In the classic protocol one of the members assigns the partitions; in that of KIP-848
the broker does. As in Kafka, the names `ConsumerGroup` and `consumer_group` are for groups of KIP-848 only.

The state machines do no I/O and read no clock; the code around them provides futures, timers and storage. Membership is
stored before the members learn of it, so that they can continue after a restart of the broker.

groups.py        all groups of this broker, with a coordinator for each partition
coordinator.py   the groups of one partition: the registry of their types, commits, deletion and expiry
group_type.py    what a type of group supplies, and what it needs from the coordinator
classic/         the type for the classic protocol
consumer/        the type for KIP-848
share/           the type for groups that work on queues (KIP-932)
group_queues.py  what groups need from the queues
offsets.py       the table of committed offsets and members; pending.py has those of undecided transactions
deleted.py       the offsets that were deleted, which a growth must not bring back
unused.py        for how long groups have been unused, across restarts
losses.py        what retention has deleted before a group has read it
admin.py         the administration of groups across all brokers; reports.py has its results
subscription.py  the topics in the metadata that a member joins with
refusal.py       the reasons why a group refuses a request; caller.py has the sender of one
expected.py      clients that are about to join
"""
