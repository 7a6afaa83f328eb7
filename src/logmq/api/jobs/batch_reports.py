"""Keeps failed batches from flooding the log and Sentry. One bad event fails about ten, and an outage many more."""

import threading
from collections import Counter
from collections.abc import Hashable
from math import inf

from logmq.runtime.clock import monotonic

_INTERVAL_S = 60.0


class BatchReports:
    """Lets each cause be reported once a minute. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._reported_s: dict[Hashable, float] = {}
        self._unreported = Counter[Hashable]()

    def admit(self, cause: Hashable) -> int:
        """Count a failure. Returns how many failures its report stands for, or 0 if it is not to be reported.

        Causes are kept for ever, so a program has to have few of them.
        """
        now_s = monotonic()
        with self._lock:
            self._unreported[cause] += 1
            if now_s < self._reported_s.get(cause, -inf) + _INTERVAL_S:
                return 0
            self._reported_s[cause] = now_s
            return self._unreported.pop(cause)
