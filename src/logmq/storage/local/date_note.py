"""A note of the date, so that a date that is set while the broker is stopped is noticed at its next start.

    date     boot id | " " | milliseconds by which the date is ahead of the time since that boot | " "
             | crc32c of all before, 8 hex digits | newline

It only counts until the machine is started again, so it need not survive a power cut and is never synced. Without it,
or if it is damaged, the time that the broker was stopped is taken to be what the date says.
"""

from pathlib import Path

from logmq.records.checksum import crc32c
from logmq.storage.local.files import Files
from logmq.storage.local.names import DATE

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_SIZE_MAX = 128


def boot_id() -> str | None:
    """What identifies this run of the machine; None if the system does not say."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        return None


def read(files: Files, boot: str | None) -> int | None:
    """By how much the date was ahead of the time since this boot; None if nobody noted it."""
    try:
        text = files.open(DATE).read_at(0, _SIZE_MAX).decode("ascii", "replace")
    except OSError:
        return None
    noted, _, check = text.rstrip("\n").rpartition(" ")
    noted_boot, _, ahead_ms = noted.partition(" ")
    if noted_boot == boot and check == _check(noted):
        return int(ahead_ms)
    return None


def write(files: Files, boot: str | None, ahead_ms: int) -> None:
    """Replace the note. Durability: none. Raises: OSError."""
    if boot is not None:
        noted = f"{boot} {ahead_ms}"
        data = f"{noted} {_check(noted)}\n".encode()
        file = files.create(DATE)
        file.write_at(0, [data])
        file.truncate(len(data))


def _check(noted: str) -> str:
    return f"{crc32c(noted.encode()):08x}"
