"""State that one broker owns at a time, such as committed offsets, transactional ids and durable streams.

    table.py          rows in memory and in one partition of an internal topic: loading, writing, snapshots
    gaps.py           rows that cannot be read: waiting for them, or giving them up
    coordinators.py   the tables of a topic that this broker leads; they move with the leadership of their partitions
    routing.py        methods that run at the broker that leads their key, whichever broker they are called on

A feature supplies a subclass of `Table` and its methods. ARCHITECTURE.md has the steps under "Adding a feature".
"""
