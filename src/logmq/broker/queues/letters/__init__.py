"""Dead letters.

erasure.py         erases the letters of tasks' jobs that have ended
dead_letters.py    moves failed jobs to the dead-letter topic, exactly once
ownership.py       stores which dead-letter topics a queue owns
letter_lookup.py   finds the dead letter of a job again
letter_topics.py   sets the automatic dead-letter topics up, and finds those of a deleted topic
"""
