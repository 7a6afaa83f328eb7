"""Share groups (KIP-932): the Kafka clients that work on a group's queues.

The queues decide who gets which job, so there is nothing to divide: every member is assigned all partitions of the
topics that it subscribes to. A busy member then holds up no partition, and no join or departure disturbs the others.
Members are not stored, since they own nothing. After a restart or a failover they join again.

group.py   the group as a state machine: no I/O, no clock
groups.py  all these groups, with timers and bounds; creates the queues that members subscribe to
"""
