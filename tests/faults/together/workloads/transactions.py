"""Transfers, whose debit and credit are stored together or not at all, and a client that copies debits exactly once."""

import itertools
from collections.abc import Callable, Iterator
from contextlib import suppress

import confluent_kafka
from confluent_kafka import KafkaException
from tests.faults.history import Message, Partition, payload_of
from tests.faults.kafka_load import Reader
from tests.faults.together.deployment import PATIENCE_S
from tests.faults.together.stage import Stage, Steps, Workload

import logmq

DEBITS, CREDITS, COPIES = (Partition(topic, 0) for topic in ("debits", "credits", "copies"))
HELD = Partition("held-transfers", 0)
"""For the transfers that are kept open across a restore, since readers have to wait behind them."""
_AUDITED = (DEBITS, CREDITS, HELD)
_DEBIT, _CREDIT = 0, 1
_COPIER = "copier"
_AUDITOR = "auditor"


class Transactions(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        for partition in (*_AUDITED, COPIES):
            stage.deployment.create_topic(partition.topic, 1)
        self._history = stage.history
        self._history.copies[COPIES] = DEBITS
        self._numbers = itertools.count()
        self._auditor = Reader(stage.kafka, self._history, _AUDITOR, _AUDITED)
        stage.run("Kafka transfers", self._transfer_with_kafka(), is_writer=True)
        stage.run("Python transfers", self._transfer_with_python(), is_writer=True)
        stage.run("HTTP transfers", self._transfer_over_http(), pause_s=0.1, is_writer=True)
        stage.run(_AUDITOR, self._audit())
        stage.run(_COPIER, self._copy())

    def across_rollback(self) -> Iterator[None]:
        """Two transfers are open at the restored point, with only their debits stored.

        In the lost seconds one gets its credit. The other is aborted, and its producer writes a new one. Both producers
        commit after the restore.
        """
        first, second = self._new_producer("first"), self._new_producer("second")
        completed, aborted, later = (self._new_transfer("held", HELD, HELD) for _ in range(3))
        for producer, transfer in ((first, completed), (second, aborted)):
            producer.begin_transaction()
            self._write(producer, transfer, _DEBIT)
        yield
        self._write(first, completed, _CREDIT)
        self._abort(second, aborted)
        second.begin_transaction()
        self._write(second, later, _DEBIT, _CREDIT)
        yield
        yield
        for producer, transfer in ((first, completed), (second, later)):
            with suppress(KafkaException):
                _retry(producer.commit_transaction)
                self._history.committed.add(transfer)

    def settle(self) -> None:
        stage = self.stage
        for partition in _AUDITED:
            stage.write(partition)
        ends = {partition: stage.end_of(partition) for partition in _AUDITED}
        stage.until(lambda: self._auditor.has_read(ends) or not stage.is_running(_AUDITOR), "the auditor")
        stage.until(lambda: self._copied_end() == ends[DEBITS] or not stage.is_running(_COPIER), "the copier")

    def _copied_end(self) -> int | None:
        offsets = self.stage.deployment.call("GET", f"/groups/{_COPIER}")["offsets"]
        return offsets[0]["offset"] if offsets else None

    def judge(self) -> list[str]:
        for partition in (*_AUDITED, COPIES):
            self.stage.note_log(partition)
        return []

    def _new_transfer(self, client: str, debits: Partition = DEBITS, credits: Partition = CREDITS) -> str:
        """The name of a transaction, which is also the producer of its two messages."""
        transfer = f"{client}-transfer-{next(self._numbers)}"
        for message, partition in ((Message(transfer, _DEBIT), debits), (Message(transfer, _CREDIT), credits)):
            self._history.transactions[message] = transfer
            self._history.sent[message] = partition
        return transfer

    def _entries(self, transfer: str, *numbers: int) -> list[tuple[str, bytes]]:
        """The topics and values of some messages of a transfer."""
        messages = [Message(transfer, number) for number in numbers]
        return [(self._history.sent[message].topic, payload_of(message)) for message in messages]

    # -- confluent-kafka ---------------------------------------------------------------------------------------------

    def _new_producer(self, name: str) -> confluent_kafka.Producer:
        settings = {"transactional.id": name, "transaction.timeout.ms": int(PATIENCE_S * 500), "linger.ms": 0}
        producer = confluent_kafka.Producer(self.stage.kafka | settings)
        _retry(producer.init_transactions)
        return producer

    def _write(self, producer: confluent_kafka.Producer, transfer: str, *numbers: int) -> None:
        for topic, value in self._entries(transfer, *numbers):
            producer.produce(topic, value)
            producer.flush(PATIENCE_S)

    def _abort(self, producer: confluent_kafka.Producer, transfer: str) -> None:
        self._history.aborted.add(transfer)
        _retry(producer.abort_transaction)

    def _transfer_with_kafka(self) -> Steps:
        """It aborts some transfers itself. Only a restore may fence its producer."""
        random, failure_count = self.stage.random("Kafka transfers"), 0
        while True:
            try:
                producer = self._new_producer("transfers")
                while True:
                    yield self._try_transfer(producer, is_aborted=random.random() < 0.2)
            except KafkaException:
                if (failure_count := failure_count + 1) > self.stage.recovery_count:
                    raise

    def _try_transfer(self, producer: confluent_kafka.Producer, *, is_aborted: bool) -> bool:
        """Returns whether the transfer ended as intended."""
        transfer = self._new_transfer("kafka")
        producer.begin_transaction()
        try:
            self._write(producer, transfer, _DEBIT, _CREDIT)
            if not is_aborted:
                _retry(producer.commit_transaction)
                self._history.committed.add(transfer)
                return True
        except KafkaException as error:
            if not error.args[0].txn_requires_abort() and error.args[0].code() != confluent_kafka.KafkaError._STATE:
                raise
        self._abort(producer, transfer)
        return is_aborted

    def _audit(self) -> Steps:
        try:
            while True:
                yield self._auditor.step()
        finally:
            self._auditor.close()

    # -- logmq.Client and HTTP ---------------------------------------------------------------------------------------

    def _transfer_with_python(self) -> Steps:
        """Each restore may make one transaction fail."""
        log, failure_count = self.stage.log, 0
        while True:
            transfer = self._new_transfer("python")
            try:
                with log.transaction() as transaction:
                    for topic, value in self._entries(transfer, _DEBIT, _CREDIT):
                        transaction.send(log.topic(topic), value)
            except logmq.LogMQError as error:
                if (failure_count := failure_count + 1) > 2 * self.stage.recovery_count:
                    raise
                if not isinstance(error, logmq.OutcomeUnknown):
                    self._history.aborted.add(transfer)
                yield False
            else:
                self._history.committed.add(transfer)
                yield True

    def _transfer_over_http(self) -> Steps:
        while True:
            transfer = self._new_transfer("http")
            entries = self._entries(transfer, _DEBIT, _CREDIT)
            records = [{"topic": topic, "value": value.decode()} for topic, value in entries]
            if response := self.stage.request("POST", "/transactions", {"records": records}):
                response.raise_for_status()
                self._history.committed.add(transfer)
            yield response is not None

    def _copy(self) -> Steps:
        log, failure_count = self.stage.log, 0
        for batch in log.topic(DEBITS.topic).subscribe(_COPIER).batches():
            try:
                with log.transaction() as transaction:
                    for record in batch:
                        transaction.send(log.topic(COPIES.topic), record.value)
                    transaction.consumed(batch)
            except logmq.LogMQError:
                if (failure_count := failure_count + 1) > 3 * self.stage.recovery_count:
                    raise
            yield True


def _retry(call: Callable[[float], None]) -> None:
    """Make a transactional call of confluent-kafka until it succeeds. Raises: KafkaException if it is not retriable."""
    while True:
        try:
            return call(PATIENCE_S)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
