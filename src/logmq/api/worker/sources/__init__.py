"""Where a worker's jobs come from, and where their outcomes go.

contract.py  what the driver and a source expect of each other
kafka.py     the source in Kafka's protocol, which keeps a stream open
stream.py    one stream, which gets jobs without asking for each
absence.py   how long its deliveries may have lain unread

unknown_tasks.py warns of the jobs whose tasks all workers lack.

`remote/working.py` is the source of `logmq work` for a port that serves only HTTP.
"""
