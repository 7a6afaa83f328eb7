"""What a broker does, without protocols or disks. Each part imports only those below it in this list.

broker.py          `BrokerCore`, which protocols call; it wires the parts together
migration/         moves all data to another store
queues/            work queues
outboxes.py        what the relays of outboxes report
outbox_absences.py for how long outboxes have had no relay
tree_questions.py  whether outboxes have rows for a tree
registry/          the schema registry
streams/           durable streams
transactions/      transactions and atomic writes
copying/           copies records from one topic to another
reporting/         counts of records, and the lag of groups
moved_keys/        keys that are in several partitions of a compacted topic
groups/            consumer groups and their committed offsets
producing/         checks, encodes and places new records
consuming/         reads, decodes and searches records
topic_logs.py      `TopicLogs`: topics, records and leaders, which is all that most parts use
key_layouts.py     keeps writes in order while keys move to other partitions
compressor.py      applies `compression.type` to appends
generations.py     whether keys have moved, and the order of their records
applied_codecs.py  the topics whose `compression.type` is applied
cluster.py         the other brokers
tables/            state that one broker owns at a time, and calls that are routed to it
topics.py          creates, changes and drops topics
conversions.py     changes the format of a topic
queue_registry.py  which queues exist, and how far retention may delete the topics that they own
queue_topics.py    the names of a queue's topics for results and dead letters
producer_ids.py    ids for idempotent producers
waiting.py         requests that wait for one job or one key
stalls.py          the clock of locks and sessions, which stops while the broker is stalled
health.py          whether the broker can do its work
"""
