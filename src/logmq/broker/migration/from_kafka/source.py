"""The Kafka cluster that is copied, and how it is asked.

Each question gets a new admin client in a child process, and is repeated if it fails. A client that lives longer loses
its connections and keeps outdated leaders, and librdkafka crashes on several answers: if a coordinator has moved, if
the list of users is refused, or if there are over 100,000 ACLs.
"""

import os
import pickle
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from itertools import count

from logmq.broker.migration.from_kafka.admin import Admin
from logmq.broker.migration.from_kafka.errors import SourceUnreachable, TemporaryRefusal
from logmq.errors import LogMQError, MigrationRefused
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.runtime.pacing import Backoff

PATIENCE_S = 60.0
"""For how long a question is repeated. Kafka notices a dead broker after nine seconds, and then elects new leaders."""
_FIRST_PATIENCE_SHARE = 0.25
"""A cluster that has never answered probably has another address."""
_PAUSE_S, _PAUSE_MAX_S = 0.2, 3.0
_ATTEMPTS_MIN = 2


class Source:
    """Blocks, and is used by one thread at a time."""

    def __init__(
        self,
        address: str,
        properties: Mapping[str, str],
        on_retry: Callable[[str], None] = lambda reason: None,
        patience_s: float = PATIENCE_S,
    ) -> None:
        """`on_retry` gets each new reason for which a question is repeated. Nothing is sent yet."""
        self.client_properties: dict[str, str] = {
            "client.id": "logmq-migrate",
            **properties,
            "bootstrap.servers": address,
            "allow.auto.create.topics": "false",
            "log_level": "0",
        }
        """For any client of this cluster."""
        self._on_retry = on_retry
        self._patience_s = patience_s
        self._has_answered = False

    def ask[T](self, question: Callable[[Admin], T]) -> T:
        """Call `question`, which must be picklable, until it succeeds. Raises: MigrationRefused, InvalidConfig."""
        began_s = SYSTEM_CLOCK.monotonic()
        backoff = Backoff(_PAUSE_S, _PAUSE_MAX_S)
        reasons = set()
        for attempt in count(1):
            try:
                return self.ask_once(question)
            except TemporaryRefusal as error:
                is_absent = isinstance(error, SourceUnreachable) and not self._has_answered
                patience_s = self._patience_s * (_FIRST_PATIENCE_SHARE if is_absent else 1)
                if attempt >= _ATTEMPTS_MIN and SYSTEM_CLOCK.monotonic() - began_s >= patience_s:
                    raise
                if error.subject not in reasons:
                    reasons.add(error.subject)
                    self._on_retry(str(error))
            time.sleep(backoff.next_pause_s())
        raise AssertionError("the attempts have no end")

    def ask_once[T](self, question: Callable[[Admin], T]) -> T:
        """Call `question` in one child process. Raises: TemporaryRefusal, MigrationRefused, InvalidConfig."""
        request = pickle.dumps((self.client_properties, question))
        done = subprocess.run([sys.executable, "-P", "-m", __name__], input=request, capture_output=True, check=False)
        if done.returncode < 0:
            raise TemporaryRefusal("librdkafka has crashed on an answer of Kafka", f"signal {-done.returncode}")
        if done.returncode:
            last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise MigrationRefused(f"the process that asks Kafka has failed: {last_line}")

        answer: T | LogMQError = pickle.loads(done.stdout)
        if isinstance(answer, LogMQError):
            raise answer
        self._has_answered = True
        return answer


def _answer() -> None:
    properties, question = pickle.load(sys.stdin.buffer)
    try:
        admin = Admin(properties)
        admin.connect()
        answer = question(admin)
    except LogMQError as error:
        answer = error
    pickle.dump(answer, sys.stdout.buffer)
    sys.stdout.flush()
    os._exit(0)  # closing the client would wait for brokers that are down


if __name__ == "__main__":
    _answer()
