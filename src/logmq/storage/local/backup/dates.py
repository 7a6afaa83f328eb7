"""The date by which history expires. Deleting cannot be undone, so a date that has jumped forward is doubted."""

from logmq.runtime.clock import Clock


class CautiousDate:
    """The clock's date, without the steps forward that it has taken recently."""

    def __init__(self, clock: Clock, doubt_ms: int) -> None:
        """A step is believed once it has lasted for between one and two times `doubt_ms`."""
        self._clock = clock
        self._doubt_ms = doubt_ms
        self._sampled_ms = self._passed_ms()
        self._older_ms = self._newer_ms = clock.now_ms() - self._sampled_ms
        """By how much the date was ahead of the monotonic clock, at the last two samples."""

    def continue_from(self, date_ms: int) -> None:
        """Treat the time since an earlier process saw this date as a step: the clock may be wrong since the start."""
        self._older_ms = min(self._older_ms, date_ms - self._passed_ms())

    def now_ms(self) -> int:
        """A date that has most likely come."""
        passed_ms = self._passed_ms()
        ahead_ms = self._clock.now_ms() - passed_ms
        if passed_ms >= self._sampled_ms + self._doubt_ms:
            self._older_ms, self._newer_ms, self._sampled_ms = self._newer_ms, ahead_ms, passed_ms
        return passed_ms + min(self._older_ms, self._newer_ms, ahead_ms)

    def _passed_ms(self) -> int:
        return round(self._clock.monotonic() * 1000)
