"""The part of Kafka's protocol that the Python API uses.

member.py     a member of a consumer group (KIP-848)
fetcher.py    a series of fetches, in a session (KIP-227)
cluster.py    which broker to ask
retry.py      back-off and deadlines
link.py       connections
watchdog.py   ends the waits on those that are silent
batches.py    record batches, encoded and decoded in bulk
key_hashes.py the partitions of many keys at once
requests.py   the requests, their responses and error codes
fields.py     the protocol's types
"""
