"""Dead letters.

dead_letters.py    moves failed jobs to the dead-letter topic, exactly once
letter_holds.py    says which dead letters retention has to keep
letter_lookup.py   finds the dead letter of a job again
letter_topics.py   names the automatic dead-letter topics, and finds those of a deleted topic
"""
