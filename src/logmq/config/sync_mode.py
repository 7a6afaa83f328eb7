"""When appends reach the disk: `always`, `never` or an interval."""

from msgspec import Struct

from logmq.config.quantities import show_duration


class SyncMode(Struct, frozen=True):
    """When appends are synced to disk, which decides what an acknowledgement promises.

    `always`: acknowledged once it is on disk. An interval: acknowledged at once, and on disk at most `interval_ms`
    later. `never`: acknowledged at once; the operating system decides when to write.
    """

    name: str
    interval_ms: int | None = None
    is_temporary: bool = False
    """Whether all data is deleted with the broker, so that nothing ever has to be synced."""

    def __post_init__(self) -> None:
        assert self.name in {"always", "interval", "never"}, self.name
        assert (self.name == "interval") == (self.interval_ms is not None), self
        assert self.interval_ms is None or self.interval_ms > 0, self

    @classmethod
    def every(cls, interval_ms: int) -> SyncMode:
        """Acknowledge at once, sync every `interval_ms`."""
        return cls("interval", interval_ms)

    def __str__(self) -> str:
        return self.name if self.interval_ms is None else show_duration(self.interval_ms)


SYNC_ALWAYS = SyncMode("always")
SYNC_NEVER = SyncMode("never")
SYNC_NOTHING = SyncMode("never", is_temporary=True)
