"""The storage engines; engine.py is their contract.

Both engines share producers.py, which recognizes repeated batches, transactions.py, which knows what readers may see,
waiters.py, which wakes or calls them, and epochs.py, which knows where earlier epochs ended. guards.py checks
conditional appends. With read_checks.py, they and their callers refuse a read that would skip records. moved_keys.py
has what their compaction must know of other partitions, and key_facts.py what they store about the places of keys.
expiry.py says when retention deletes a part of a segment or extent.
"""
