"""Reads the messages of jobs. Only queue_reader.py knows of a queue's state.

A *chunk* is what one read of a partition returns. A *window* is a chunk with the offsets of what it contains: record
batches, or in a *plain* topic *frames*, which have only a value. A *selection* has the messages that were read for
some offsets. `index` is the number of a partition.

A *record* here is a message in a batch, and a batch has *gaps* if it has fewer records than offsets, as after
compaction. A batch with the attribute `CONTROL` is a *marker*, which ends a transaction and has no jobs.

scanning.py     finds the jobs in a chunk of a topic
arrivals.py     hands each commit to the queues that wait at the end of its topic
coalescing.py   decides when several commits are handed over together
reading.py      reads messages by their offsets, and caches the latest chunks
queue_reader.py reads those of one queue, from its topic or from its bundles
bundle.py       the format of a bundle, which has copies of old messages
bundle_cache.py reads bundles, and caches the latest
window.py       selects messages from one chunk
selection.py    the messages that were selected
stretches.py    reads unread messages for the searches in a backlog
split.py        cuts a batch into its records, and checks them
"""
