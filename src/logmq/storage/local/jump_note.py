"""A note of how the system clock was set forward, so that retention does not take earlier records for older ones.

    date.jumps    the time of the last change | " " | the sum of all changes, both in milliseconds | " "
                  | crc32c of all before, 8 hex digits | newline

The file exists only once the clock was set forward.
"""

from logmq.records.checksum import crc32c
from logmq.storage.expiry import NO_JUMPS, ClockJumps
from logmq.storage.local.files import Files
from logmq.storage.local.names import DATE_JUMPS

_NOTE_SIZE_MAX = 128


def read(files: Files) -> ClockJumps:
    """The jumps that were noted; none if the note is missing or damaged."""
    try:
        data = files.open(DATE_JUMPS).read_at(0, _NOTE_SIZE_MAX)
        last_ms, total_ms, _ = data.split()
        jumps = ClockJumps(int(last_ms), int(total_ms))
    except OSError, ValueError:
        return NO_JUMPS
    return jumps if data == _encode(jumps) else NO_JUMPS


def write(files: Files, jumps: ClockJumps) -> None:
    """Replace the note. Durability: it survives a power cut. Raises: OSError, SyncFailed."""
    file = files.create(DATE_JUMPS)
    file.write_at(0, [_encode(jumps)])
    file.sync()
    files.sync_names()


def _encode(jumps: ClockJumps) -> bytes:
    """The numbers have a fixed width, so that a new note covers the old one."""
    noted = b"%020d %020d" % (jumps.last_ms, jumps.total_ms)
    return b"%s %08x\n" % (noted, crc32c(noted))
