"""A writer by the text protocol, for tests that say which broker is asked."""

import threading
import time

from tests.integration.broker import BrokerProcess
from tests.support.waiting import until


class Writer:
    """Produces numbers, one at a time, and remembers which were acknowledged, whichever broker is asked."""

    def __init__(self) -> None:
        self.acknowledged: dict[int, bytes] = {}
        self.last_number = 0
        """No higher one has been sent yet."""
        self.broker: BrokerProcess | None = None
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._over.is_set():
            broker = self.broker
            if broker is None:
                time.sleep(0.01)
                continue
            self.last_number += 1
            payload = b"%d" % self.last_number
            try:
                with broker.client(timeout_s=3) as client:
                    answer = client.ask(b"PRODUCE numbers " + payload)
            except OSError, EOFError, AssertionError:
                time.sleep(0.01)
                continue
            if answer.startswith(b"OK "):
                self.acknowledged[int(answer[3:])] = payload

    def await_count(self, count: int) -> None:
        """Wait until so many are acknowledged."""
        wanted = len(self.acknowledged) + count
        until(lambda: len(self.acknowledged) >= wanted, failure="nothing is acknowledged any more")

    def audit(self, broker: BrokerProcess) -> None:
        """Every acknowledged number is at its offset."""
        assert self.acknowledged
        offsets = sorted(self.acknowledged)
        answers = broker.ask(*(b"CONSUME numbers %d" % offset for offset in offsets))
        for offset, answer in zip(offsets, answers, strict=True):
            payload = self.acknowledged[offset]
            assert answer == b"MESSAGE %d %d %b" % (offset, len(payload), payload)
