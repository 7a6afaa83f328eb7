"""Replacing the logs of a converted topic by their copies (storage/conversion.py), all or none.

    orders@3.log                      the plain log
    orders~000000000000002a@3.log     its copy, which has the log id 0x2a

    1. The copies are complete, and a checkpoint covers them.         a crash leaves a plain topic, to be resumed
    2. `meta.sqlite` gives the topic the log ids of the copies.       from here on a start finishes the switch
    3. The plain logs are deleted.
    4. The indexes of the copies are renamed, and then their logs.

Each step is durable before the next. Steps 3 and 4 are in recovery/copies.py, because a start repeats them.
"""

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import NoReturn

from logmq.errors import RetriableError, Throttled
from logmq.model import Format, TopicMetadata
from logmq.runtime.clock import Clock
from logmq.storage.conversion import CopySpec, Gate, copy_logs, copy_specs
from logmq.storage.engine import LogSpec, LogStore, Switched
from logmq.storage.local import checkpoint
from logmq.storage.local.commit import Commits
from logmq.storage.local.files import Files, SyncFailed
from logmq.storage.local.maintenance import LocalMaintenance
from logmq.storage.local.recovery.chain import Chain
from logmq.storage.local.recovery.copies import finish_switches
from logmq.storage.local.recovery.inventory import Inventory
from logmq.storage.local.recovery.logs import open_logs
from logmq.storage.local.recovery.recovery import Recovered
from logmq.storage.local.refusal import refusal_of


class Switch:
    """The switch of one topic."""

    def __init__(
        self,
        topic: TopicMetadata,
        files: Files,
        recovered: Recovered,
        commits: Commits,
        maintenance: LocalMaintenance,
        clock: Clock,
    ) -> None:
        self._topic = topic
        self._copies: Sequence[CopySpec] = copy_specs(topic)
        self._files = files
        self._opened = recovered.opened
        self._logs = recovered.logs
        self._checkpointer = recovered.checkpointer
        self._commits = commits
        self._maintenance = maintenance
        self._clock = clock

    async def run(self, store: LogStore, gate: Gate, switched: Switched) -> None:
        """Complete the copies, record the switch with `switched`, and replace the logs. Appends wait meanwhile.

        Raises: Throttled, while the copies are being uploaded to the backup; LogMQError.
        """
        maintenance = self._maintenance
        if maintenance.staging and not maintenance.staging.may_switch_to(
            [self._logs[one.partition] for one in self._copies]
        ):
            raise Throttled(f"the converted logs of {self._topic.name} are being uploaded to the backup")
        with gate.closed(self._topic.name):
            await maintenance.between_checkpoints(self._commits.sync)  # after the appends and trims in progress
            await copy_logs(store, self._copies)
            async with maintenance.lock:
                has_records = await maintenance.run_job(self._prepare)
                try:
                    await switched(range(len(self._copies)), has_records)
                except BaseException as error:
                    if not isinstance(error, RetriableError):
                        await maintenance.run_job(partial(self._give_up, error))  # nobody knows which logs count
                    raise
                await maintenance.run_job(self._replace)
            logs = [self._logs[copy.original] for copy in self._copies]
            maintenance.retention.watch(logs)
            for log in logs:
                maintenance.erasure.watch(log)

    def _prepare(self) -> bool:
        """Check that each copy ends where its original does, and prepare the switch (step 1).

        Returns whether there are records. Raises: RetriableError.
        """
        self._commits.sync()
        for copy in self._copies:
            old = self._logs[copy.original]
            new = self._logs[copy.partition]
            if new.tail.offset != old.tail.offset:
                raise Throttled(f"the copy of {copy.original} ends at {new.tail.offset}, not at {old.tail.offset}")
            if new.log_start_offset < old.log_start_offset:  # retention does not wait at the gate
                raise Throttled(f"the copy of {copy.original} still has records that were deleted a moment ago")
            new.producers.load(old.producers.rows())
        try:
            self._files.sync_names()
            self._checkpointer.run()
        except OSError as error:
            raise refusal_of(error) or RetriableError(f"no checkpoint can be written: {error.strerror}") from error
        return any(self._logs[copy.partition].tail.offset for copy in self._copies)

    def _replace(self) -> None:
        """Steps 3 and 4, after which the logs are opened as at a start. Raises: SyncFailed."""
        specs = [LogSpec(copy.original, copy.log_id, Format.BATCH, self._topic.settings) for copy in self._copies]
        with ExitStack() as stack:
            for spec in specs:
                stack.enter_context(self._logs[spec.partition].replacements.made())
            try:
                finish_switches(self._files, {spec.partition: spec.log_id for spec in specs}, self._opened.forget)
                inventory = Inventory(self._files, specs)
                inventory.opened = self._opened
                start = checkpoint.read(self._files) or checkpoint.EMPTY
                logs, _ = open_logs(inventory, specs, start, Chain(start.commit), self._clock, ())
            except Exception as error:
                self._give_up(error)
            self._logs.update(logs)
        for copy in self._copies:
            del self._logs[copy.partition]

    def _give_up(self, error: BaseException) -> NoReturn:
        """Stop the store, since only a start can tell what is on the disk."""
        raise SyncFailed(f"converting {self._topic.name} was interrupted: {error}") from error
