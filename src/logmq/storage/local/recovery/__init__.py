"""Opens a data directory after any kind of end.

recovery.py       the steps, in order
inventory.py      what the directory holds, and the report of what the start finds and does
logs.py           all logs up to their ends, by the modules that follow
mirrored.py       restores the missing segments of internal tables
opening.py        opens a log as far as the checkpoint and its indexes vouch for it
chain.py          reads the journal back
replay.py         writes to the logs again what the journal has, or checks it there
remainder.py      decides on what logs have beyond the journal
extension.py      moves the end of a log over what its files hold
repair.py         finds records in the bytes of a log itself
copies.py         the files that an interrupted conversion has left
found_topics.py   topics that only their logs know
"""
