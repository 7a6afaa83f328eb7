"""Statistics of partitions and groups, such as record counts and lag, for all protocols.

snapshots.py  the current bounds and sizes of partitions on any broker
counts.py     how many records lie between two offsets
lag.py        the partitions that a group has to read, and how far it is behind
loss_watch.py finds and reports what retention has deleted before a group has read it
"""
