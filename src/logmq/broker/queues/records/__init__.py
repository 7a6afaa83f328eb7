"""The results and records of jobs, after their attempts have ended.

results.py          finds results and records, and keeps those that are still needed
result_mover.py     moves them from the queue's state to their topic
results_topic.py    that topic, and which of its records count
job_messages.py     reads what a record takes from the message of its job
duplicate_range.py  the part of the topic that has to be kept for the records of duplicates
summaries.py        adds each move to the queue's stored summary, through these two:
activity.py         outcomes and durations by task, release, cause and time
failed_jobs.py      why each retrying or failed job has failed
task_names.py       the tasks whose jobs have not ended yet, and so are in no summary
task_counts.py      how many queued jobs each of those tasks has
uuids.py            finds a job by its uuid
buried_uuids.py     the same for jobs of which only a dead letter is left
job_index.py        finds the messages of a job in a log
key_ranges.py       rules out most blocks of that index

A job's *result* is the value that it has returned. A *record* says how an attempt or a job has ended, and an *end*
(`StoredEnd`) has a record, a result, or both. Both are first kept in the queue's state, where they are *unmoved*. A
*move* takes some of them to the results topic.

Celery may acknowledge a job before running it, and *report* the run afterwards. The record of such an acknowledgement
has the outcome `acknowledged`, and is *provisional* until the report replaces it.

In the state, `unmoved_results` has a `JobResult` for each key, the oldest first. Its `value` is the result, and its
`end` is what the queue knows for the record, or None if the queue keeps no records. `ends_of` completes it to one
`StoredEnd` for each of its jobs. An end is *final* if no later end of its job can replace it.

The *summary* is the part of a queue's state that has its counts of attempts and its kinds of failures.
"""
