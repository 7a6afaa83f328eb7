"""Moving the whole content of one store into another, on any engine: topics, records at their offsets, groups.

    migration.py   the whole sequence: whether it may begin, topics, each partition, the end
    copying.py     one partition's records
    spreading.py   the tables of groups, transactions and queues, which have more partitions in a cluster
    contents.py    checksums of a partition for comparison, and the producers found in it
    mark.py        what keeps brokers off the target until the end
    from_kafka/    the same for a source that is a Kafka cluster

It depends on the storage contract, and on the rows of those tables.
"""

MARK = "__migration"
"""A topic whose last record names the source. No broker starts on a store that has it."""
