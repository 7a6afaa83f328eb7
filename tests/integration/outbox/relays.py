"""Real relays that advance one step at a time, so that a test can freeze or kill them between any two."""

import threading
from contextlib import suppress
from queue import SimpleQueue

from logmq.api.outbox import relay as relaying

_WAIT_S = 120


class KilledError(BaseException):
    """Ends a relay without any cleaning up."""


class SteppedRelay(threading.Thread):
    """Relays batch after batch. It stops before each statement and each exchange with the broker.

    Its clock moves only when the test sets `now_ms`. So a step can be like a request that was sent long ago.
    """

    def __init__(self, relay: relaying.Relay, now_ms: int) -> None:
        super().__init__(daemon=True)
        self.now_ms = now_ms
        self._relay = relay
        self._may_go_on = SimpleQueue()
        self._reached = SimpleQueue()
        relay._now_ms = lambda: self.now_ms
        self.start()
        self._wait()

    def step(self) -> None:
        self._may_go_on.put(True)
        self._wait()

    def run_to(self, name: str) -> None:
        """Take at least one step, and stop before the step with this name."""
        for _ in range(100):
            self.step()
            if self.next_step == name:
                return
        raise AssertionError(f"the relay never gets to {name}")

    def finish_batch(self) -> None:
        self.run_to("start")

    def kill(self) -> None:
        self._may_go_on.put(False)
        self.join()

    def run(self) -> None:
        try:
            with suppress(KilledError):
                while True:
                    self.stop_before("start")
                    self._relay.relay_batch()
        except Exception as error:
            self._reached.put(error)
        finally:
            self._relay._table.disconnect()

    def stop_before(self, name: str) -> None:
        self._reached.put(name)
        if not self._may_go_on.get():
            raise KilledError

    def _wait(self) -> None:
        self.next_step = self._reached.get(timeout=_WAIT_S)
        if isinstance(self.next_step, Exception):
            raise self.next_step


def add_stops(monkeypatch) -> None:
    def with_stop(run):
        def stop_and_run(self, step, *arguments, **keywords):
            if isinstance(thread := threading.current_thread(), SteppedRelay):
                thread.stop_before(getattr(step, "func", step).__name__)
            return run(self, step, *arguments, **keywords)

        return stop_and_run

    monkeypatch.setattr(relaying.Relay, "_execute", with_stop(relaying.Relay._execute))
    monkeypatch.setattr(relaying._Claim, "during", with_stop(relaying._Claim.during))
