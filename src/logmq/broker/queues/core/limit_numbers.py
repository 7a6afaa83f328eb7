"""The places and the rate that apply to a job with a limit: the job's own, unless an operator has overridden them."""

from collections.abc import Mapping

from msgspec.structs import replace

from logmq.broker.queues.state.partition_state import PartitionState
from logmq.config.groups import LimitOverride
from logmq.records.job_headers import with_places
from logmq.records.job_keys import hash_of_name
from logmq.records.records import BatchRecord

_NO_OVERRIDE = LimitOverride()


class LimitNumbers:
    """The overrides of one group. Not thread-safe."""

    def __init__(self) -> None:
        self.overrides: dict[int, LimitOverride] = {}
        """By the hash of the limit's name."""

    def adopt(self, overrides: Mapping[str, LimitOverride]) -> bool:
        """Replace the overrides with these, which are given by name. Returns whether any has changed."""
        earlier = self.overrides
        self.overrides = {hash_of_name(name): override for name, override in overrides.items()}
        return self.overrides != earlier

    def override_of(self, jobs: PartitionState, offset: int) -> LimitOverride:
        """The override of a job's limit, which has no numbers if there is none."""
        if not self.overrides:
            return _NO_OVERRIDE
        name_hash = jobs.limit_names.key_of(offset)  # None if the job has no limit, or its name is not stored
        return self.overrides.get(name_hash or 0, _NO_OVERRIDE)

    def places_of(self, jobs: PartitionState, offset: int) -> int:
        """How many places a job's limit has for the job's key; 0 if the job has no limit, or only a rate."""
        return self.override_of(jobs, offset).max_in_progress or jobs.limit_keys.places_of(offset)

    def needing_places(self, jobs: PartitionState, offsets: list[int]) -> list[int]:
        """Select the jobs whose limits have a maximum of places."""
        return [offset for offset in offsets if self.places_of(jobs, offset)] if jobs.limit_keys.count else []

    def may_have_rates(self, jobs: PartitionState) -> bool:
        """A quick test: False if no job of a partition has a rate."""
        return bool(jobs.start_intervals.count or (self.overrides and jobs.limit_keys.count))

    def interval_s(self, jobs: PartitionState, offset: int) -> float:
        """For how long a job's start keeps the other jobs of its key from starting; 0 if the job has no rate."""
        rate = self.override_of(jobs, offset).rate
        return jobs.start_intervals.interval_s(offset) if rate is None else 1 / rate

    def has_more_places(self, jobs: PartitionState, offset: int) -> bool:
        """Whether an override gives a job more places than its headers do, or a maximum where they have only a rate."""
        return (self.override_of(jobs, offset).max_in_progress or 0) > jobs.limit_keys.places_of(offset)

    def shown_to_worker(self, jobs: PartitionState, message: BatchRecord) -> BatchRecord:
        """A job's message as its worker gets it: if an override gives more places, the headers say so.

        A worker also counts the jobs of a key that it runs, and would otherwise apply the lower number.
        """
        if not self.has_more_places(jobs, message.offset):
            return message
        return replace(message, headers=with_places(message.headers, self.places_of(jobs, message.offset)))
