"""Dead letters.

erasure.py         erases the letters of the jobs and events that have ended
forgetting.py      knows since when a queue has forgotten no job, which erasure needs
dead_letters.py    moves failed jobs to the dead-letter topic, exactly once
ownership.py       stores which dead-letter topics a queue owns
letter_lookup.py   finds the dead letter of a job again
letter_topics.py   sets the automatic dead-letter topics up, and finds those of a deleted topic

A *dead letter* is a message that says which job has failed and why, usually with a copy of the job's message. A
*destination* is one partition of a dead-letter topic. `index` is usually a partition of the queue's own topic.

A partition's `failed` has the failed jobs that have no letter yet. Its `buried` and `revived` have a list of jobs for
each destination, in which the value of a job is the offset of its letter. A letter is *lost* if it is missing although
nobody has deleted it. Its job is then listed under a copy of the destination for which `is_lost` is true.

A queue's *entry* is what the registry of queues stores about it, apart from its state.
"""
