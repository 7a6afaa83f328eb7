"""Logs as plain files of one directory, made durable by one journal. Read the files in this order.

files.py, names.py                the file layer, which tests replace with a simulated disk; file names
index.py, tail.py                 record boundaries and checksums every 16 KiB; the growing end of a log
segment.py, log.py                one file of records; the log of a partition, with one writer and lock-free readers
recent.py                         the newest commits, in memory for readers that keep up
unsynced_keys.py                  the keys that wait for the sync interval, so that other keys cause no early sync
catch_up.py                       readers that are far behind give way to commits (decision 3)
journal.py                        one record and one sync per commit, for all logs together
commit.py, committer.py           group commit: journal, sync, write, publish; which thread carries it out
checkpoint.py, checkpointer.py    where each log ended at some commit, so that journal files can be reused
recovery/                         opening a directory
retention.py, verify.py           finding expired segments; checking all stored data
overdue.py, jump_note.py          finding the expired records in a segment that stays; how the clock was set forward
compaction/                       rewriting the segments of compacted topics
erasure.py                        removing deleted records from the journal, and from the segment in which a log
                                  starts
mirrors.py                        copies of the internal tables under fixed names, for tools such as tar
reserve.py, reserve_file.py       the space that messages must leave for the work that frees space (decision 41)
meta.py                           topics and users in SQLite
inventory.py                      a look at the topics and rules before the first write, to check the settings
backup/                           copying the files to an object store, and restoring them (decision 16)
store.py, maintenance.py          the asyncio interface; background work
loss_check.py                     opening an epoch, and deciding whether the newest data may have been lost (decision
                                  18)
confirmation.py                   suspending deletion while the settings may be outdated
foreign_files.py                  renaming a user's files that have the names of ours
engine.py                         opens all of it when the broker starts

The decisions are in docs/adr.
"""
