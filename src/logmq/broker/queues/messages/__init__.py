"""Reads the messages of jobs. It knows nothing of a queue's state.

scanning.py     finds the jobs in a chunk of a topic
arrivals.py     hands each commit to the queues that wait at the end of its topic
coalescing.py   decides when several commits are handed over together
reading.py      reads messages by their offsets, and caches the latest chunks
window.py       selects messages from one chunk
selection.py    the messages that were selected
stretches.py    reads unread messages for the searches in a backlog
split.py        cuts a batch into its records, and checks them
"""
