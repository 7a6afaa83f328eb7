"""The results and records of jobs, after their attempts have ended.

results.py      moves results and records to their topic, keeps them there, and finds them again
summaries.py    adds each move to the queue's stored summary, through these two:
activity.py     outcomes and durations by task, release, cause and time
failed_jobs.py  why each retrying or failed job has failed
task_names.py   the tasks whose jobs have not ended yet, and so are in no summary
uuids.py        finds a job by its uuid
dead_uuids.py   the same for jobs of which only a dead letter is left
job_index.py    finds the messages of a job in a log
key_ranges.py   rules out most blocks of that index

duplicate_range.py says which part of the topic has to be kept for the records of duplicates.
"""
