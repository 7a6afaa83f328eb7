"""Turns the messages of a topic into jobs.

intake.py            follows the topic, and decides which messages to read when
chunks.py            reads them, up to the limit on reading ahead
priority_search.py   decides when the backlog is searched for priorities, and reads urgent messages out of turn
admission.py         enters messages as jobs: due times, priorities and duplicates
deduplication.py     finds the messages that repeat an id
new_jobs.py          sorts new jobs into the lists of the state
lookahead.py         searches unread messages for priorities, and chooses what to read first
new_messages.py      knows which partitions may have unread messages
backlog.py           counts the unread messages
unstable.py          the jobs behind an open transaction
isolation.py         hides aborted messages that were read ahead uncommitted
damage.py            keeps the jobs whose messages cannot be read
unread_children.py   finds the jobs with parents among the unread messages
key_reader.py        rebuilds the chains of key order after a queue is loaded
"""
