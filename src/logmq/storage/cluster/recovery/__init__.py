"""Backups, and what happens when the KV store is lost or outdated.

database_rollback.py   notices that PostgreSQL has gone back in time, or is a copy (decision 42)
restoring.py           rebuilds the KV store from the object store
commit_chains.py       finds the heads of the lanes from the objects alone
stray_logs.py          gives topics to logs that the recovered catalog does not know
backup.py              copies a running cluster
backup_ancestry.py     tells whether a cluster descends from a backup, and so may replace it

What a recovery leaves behind for the brokers is in metadata/epochs.py and metadata/doubts.py.
"""
