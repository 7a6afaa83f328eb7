"""Knows which features the client's brokers have (`wire/features.py`).

A broker is asked when a feature is first needed, and what it has then holds for as long as the connection lasts. What
it lacks is asked again each time, because a cluster gains features at the end of an upgrade, while connections stay.
"""

from __future__ import annotations

from collections.abc import Set

from logmq.api.admin.retrying import RetryingCaller
from logmq.api.kafka.api_versions import announced_features
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import KafkaLink
from logmq.wire.features import Feature

_ACTION = "ask for the broker's features"


class BrokerFeatures:
    """The features of a client's brokers. Only `are_known` is thread-safe."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    def are_known(self, wanted: Set[Feature]) -> bool:
        """Whether the brokers are known to have all of these. This makes no request."""
        link = self._cluster.current_link()
        return not wanted or (link is not None and wanted <= link.features)

    async def lacking(self, wanted: Set[Feature]) -> Set[Feature]:
        """The given features that the brokers lack at the moment. Raises: LogMQError."""
        if self.are_known(wanted):
            return frozenset()

        link, found = await self._cluster.retry(_ACTION).run(self._ask)
        if not found and await probe_job_conditions(RetryingCaller(self._cluster, _ACTION)):
            found = frozenset({Feature.JOB_CONDITIONS})
        link.features = found
        return wanted - found

    async def _ask(self, timeout_s: float) -> tuple[KafkaLink, frozenset[str]]:
        with self._cluster.any_broker() as address:
            link = await self._cluster.links.to(address, timeout_s)
            return link, await announced_features(link, timeout_s)


async def probe_job_conditions(caller: RetryingCaller) -> bool:
    """Whether a broker that announces no features has conditions for jobs."""
    from logmq.client import older_brokers  # noqa: PLC0415 - only old brokers need it, and it slows a first send

    return await older_brokers.probe_job_conditions(caller)
