"""Which directory may write to a backup: one at a time, and only one that has everything in the backup.

**Generations.** A broker claims the next generation when it starts, and writes only objects with that number in their
names, so what two brokers write is never mixed. A point counts once its writer has seen, after writing it, that its
claim is still there, and no later generation. A claim needs no conditional request, which not all stores have: the
claimant writes an object with a random token, and owns the generation if a listing then shows no other. Of two
claimants, at least one sees both.

**The note.** Before each point, the broker writes the token and the point's number to the file `backup` in its data
directory; a restore writes those of the point that it has restored. So a directory whose note lacks the backup's newest
point is a stranger, an older copy, or a machine that has been replaced.

**Takeovers.** An idle broker uploads nothing, so a restore or a copy of its directory cannot tell whether that broker
is gone. Their tokens are *inherited*, and continuing from an inherited token needs the operator's consent.

    backup   JSON behind a checksum (checked.py): the last number of each token, which is negative if the token is
             inherited; the checksum of the backup's address, or after a restore of a `Restorer`; and the file's inode.
             It is padded to one sector. A copy follows in the next sector, except in files of releases before 0.11.1
"""

from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum

import msgspec

from logmq.records.checksum import crc32c
from logmq.storage.local.backup.catalog import show_time
from logmq.storage.local.backup.format import BackupError, BytesLost, Point
from logmq.storage.local.compaction import checked
from logmq.storage.local.files import Files
from logmq.storage.local.names import BACKUP
from logmq.storage.objects.contract import ObjectMissing, Objects

_GENERATIONS, _CLAIMS = "generations/", "claims/"
_NOTE_SIZE = 512
"""The size of each copy. Overwriting them needs no space, and a write that is cut off damages at most one."""
_TOKENS_MAX = 8
_ADDRESS, _INODE = "address", "inode"


class Refused(BackupError):
    """This directory must not write to the backup."""


class Restorer(StrEnum):
    """Who has restored a directory. Its note has the value in place of an address."""

    COMMAND = ""
    BROKER = "broker"


class Note:
    """The file `backup`."""

    def __init__(self, files: Files, url: str = "", inode: Callable[[], int] = lambda: 0) -> None:
        """Read it, if there is one. `url` is where the next points go. `inode` identifies the file. Raises: OSError."""
        self._files = files
        self._inode = inode
        self._numbers: dict[str, int] = {}
        self._is_created = False
        with suppress(FileNotFoundError):
            copies = files.open(BACKUP).read_at(0, 2 * _NOTE_SIZE)
            first, second = copies[:_NOTE_SIZE].rstrip(), copies[_NOTE_SIZE:].rstrip()
            if body := checked.decode(first) or checked.decode(second):
                self._numbers = msgspec.json.decode(body, type=dict[str, int])
        self._address = _checksum(url)
        last_address = self._numbers.pop(_ADDRESS, None)
        last_inode = self._numbers.pop(_INODE, 0)
        self.has_address = last_address == self._address
        """Whether the last point went to the same address, so that there should be a backup."""
        self.restorer = next((one for one in Restorer if _checksum(one) == last_address), None)
        """Who has restored the directory, if no point has been written since."""
        is_copy = last_inode != 0 and last_inode != inode()
        if self.restorer is not None or is_copy:
            self._numbers = {token: -abs(number) for token, number in self._numbers.items()}
        self.takeover_refusal: str | None = None
        """Why the directory may not continue from an inherited token; None if it may."""

    @property
    def exists(self) -> bool:
        """Whether the directory has been backed up before, or was restored."""
        return bool(self._numbers)

    def check(self, newest: Point) -> None:
        """Check that the directory descends from the newest point of a backup. Raises: Refused."""
        number = self._numbers.get(newest.token)
        if number is None:
            reason = "another broker has taken it over" if self.exists else "it was not made from this data directory"
            raise refusal(newest, reason)
        if abs(number) < newest.number:
            raise refusal(newest, "this data directory is older")
        if number < 0 and self.takeover_refusal is not None:
            raise Refused(self.takeover_refusal)
        self._numbers[newest.token] = abs(self._numbers.pop(newest.token))  # the last to be forgotten

    def write(self, token: str, number: int) -> None:
        """Note a point. Durability: it survives a power cut once this returns. Raises: OSError, SyncFailed."""
        self._numbers = dict([*{**self._numbers, token: number}.items()][-_TOKENS_MAX:])
        file = self._files.create(BACKUP)
        body = msgspec.json.encode({**self._numbers, _ADDRESS: self._address, _INODE: self._inode()})
        file.write_at(0, [checked.encode(body).ljust(_NOTE_SIZE)] * 2)
        file.sync()
        if not self._is_created:
            self._files.sync_names()
            self._is_created = True


def _checksum(text: str) -> int:
    return crc32c(text.encode(errors="replace"))


def refusal(newest: Point, reason: str) -> Refused:
    """The error for a directory that must not continue the backup."""
    return Refused(
        f"refusing to overwrite the backup, last written at {show_time(newest.time_ms)}, because {reason}. To continue"
        " from the backup, restore it into an empty directory (logmq restore, or --backup-restore). To keep this"
        " directory's data, give --backup another path"
    )


async def claim(objects: Objects, token: str, after: int = 0) -> int:
    """Begin a generation later than all others, and than `after`; returns its number. Earlier ones are fenced."""
    while True:
        numbers = [name.removeprefix(_GENERATIONS) for name in await objects.names(_GENERATIONS)]
        generation = max([after, *map(int, filter(str.isdecimal, numbers))]) + 1
        await objects.put(_generation_name(generation), b"LogMQ")
        claims = f"{_CLAIMS}{generation:08}/"
        await objects.put(claims + token, b"LogMQ")
        if await objects.names(claims) == [claims + token]:
            return generation


async def check_generation(objects: Objects, generation: int, token: str) -> None:
    """Check that a generation is still the last. Raises: Refused; BytesLost, if somebody has emptied the backup."""
    own = f"{_CLAIMS}{generation:08}/{token}"
    try:
        await objects.get(own, 0, 1)
    except ObjectMissing:
        raise BytesLost(f"{own} is missing, so objects of the backup were deleted") from None
    with suppress(ObjectMissing):
        await objects.get(_generation_name(generation + 1), 0, 1)
        raise Refused("another broker has taken over the backup; stop one of them, or give --backup another path")


def _generation_name(generation: int) -> str:
    return f"{_GENERATIONS}{generation:08}"
