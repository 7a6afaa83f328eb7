"""Asks a broker for a feature over HTTP, for commands that cannot count on Kafka's protocol."""

from __future__ import annotations

from logmq.client.http_link import Caller
from logmq.client.older_brokers import probe_decoded_records, probe_job_results
from logmq.wire.features import Feature
from logmq.wire.http.broker import DESCRIBE_BROKER


async def decodes_records(caller: Caller, topic: str) -> bool:
    """Whether the broker can decode the records of a topic. Raises: as `caller`."""
    if announced := await announced_features(caller):
        return Feature.DECODED_RECORDS in announced
    return await probe_decoded_records(caller, topic)


async def keeps_results(caller: Caller, group: str, topic: str) -> bool:
    """Whether the broker can store the results of a queue's jobs. Raises: as `caller`."""
    if announced := await announced_features(caller):
        return Feature.JOB_RESULTS in announced
    return await probe_job_results(caller, group, topic)


async def announced_features(caller: Caller) -> list[str]:
    """The features that the broker announces; none up to 0.2.1. Raises: as `caller`."""
    return (await caller.call(DESCRIBE_BROKER())).features
