"""Copying a Kafka cluster into a new store, in several runs, with every record at the offset that it has in Kafka.

    migration.py    one run: which topics start over, the copy, the checks afterwards, and the release of the store
    target.py       the store that is filled: its topics, records and committed offsets
    ledger.py       what a run has to know about the earlier runs
    expiry.py       the groups whose unread records a broker would delete at once
    sizes.py        estimates of the size of the copy
    survey.py       what is to be copied, and what cannot be kept
    selection.py    the topics and groups that the user has chosen
    settings.py     a topic's settings in Kafka, as settings of LogMQ
    tails.py        whether Kafka's partitions still end as their copies do
    reading.py      ranges of Kafka's records
    batching.py     those records as batches, with empty batches in their gaps
    fetching.py     the consumer
    source.py       the cluster, which is asked in a child process, and again after a failure
    snapshot.py     the questions of one survey
    admin.py        Kafka's topics, bounds and groups, through an admin client
    commits.py      the committed offsets of groups
    properties.py   the user's file of client properties
    errors.py       the refusals that a caller treats in a special way

The files from tails.py on need confluent-kafka, which is optional. Their calls block.
"""
