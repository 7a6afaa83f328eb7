"""Small notes with a checksum before them: 8 hex digits of their crc32c, a space, and the note."""

from logmq.records.checksum import crc32c


def encode(note: bytes) -> bytes:
    """The bytes of the file."""
    return b"%08x %b" % (crc32c(note), note)


def decode(data: bytes) -> bytes | None:
    """The note in a file's bytes; None if it is damaged or was never finished."""
    check, _, note = data.partition(b" ")
    return note if check == b"%08x" % crc32c(note) else None
