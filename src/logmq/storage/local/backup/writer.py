"""Adding points to a backup, as the owner of one generation."""

from secrets import token_hex

from logmq.storage.local.backup.catalog import Found, find_point, find_point_to_continue, list_objects
from logmq.storage.local.backup.format import HISTORY, PACKS, RECENT, Point, encode_header, recent_name
from logmq.storage.local.backup.ownership import Note, check_generation, claim, refusal
from logmq.storage.local.backup.packing import Pack, Uploads
from logmq.storage.local.backup.shipping import Shipper
from logmq.storage.local.backup.source import Source
from logmq.storage.objects.contract import Objects


class Writer:
    """Created by `join`. Its objects must repeat a request until it is answered."""

    def __init__(self, objects: Objects, source: Source, uploads: Uploads, note: Note, shipper: Shipper) -> None:
        self._objects = objects
        self._source = source
        self.uploads = uploads
        self._note = note
        self._shipper = shipper
        self.staging = shipper.staging
        self._last_change: Point | None = None
        self._unwritten: tuple[Point, Pack] | None = None
        self.covered = shipper.looked
        """The moment up to which everything is in the backup, once `ship` has returned."""

    @classmethod
    async def join(
        cls, objects: Objects, source: Source, note: Note, *, afresh: bool = False, uploads_max: int = 1
    ) -> Writer:
        """Begin a generation. With `afresh`, or if the backup is damaged, everything is uploaded again.

        Raises: BackupError, Refused.
        """
        before = await find_admitted(objects, source, note)
        token = token_hex(8)
        # If the backup was emptied while it was written, objects of a generation may have outlived its claim.
        left = [] if before else [one for kind in (RECENT, HISTORY, PACKS) for one in await list_objects(objects, kind)]
        last = before.point.generation if before else max([one.generation for one in left], default=0)
        generation = await claim(objects, token, last)
        found = await find_admitted(objects, source, note)  # again: until the claim, its last writer could add to it
        base = None if found is None or found.problems or afresh else found.point
        uploads = Uploads(objects, generation, uploads_max)
        return cls(objects, source, uploads, note, Shipper(source, uploads, token, base))

    @property
    def point(self) -> Point | None:
        """The newest point; None before the first, and while the next is being written."""
        return self._shipper.point if self._last_change is not None and self._unwritten is None else None

    async def ship(self) -> None:
        """Add a point if anything has changed. Without a change, no request is sent.

        Raises: Refused: another broker has taken over. OSError, Unavailable: it can be called again.
        """
        self._unwritten = self._unwritten or await self._shipper.ship()
        if self._unwritten is not None:
            change, rest = self._unwritten
            await self._write(change, rest)
            self._last_change, self._unwritten = change, None
        self.covered = self._shipper.looked

    async def check(self) -> None:
        """Check that the newest point is still the backup's. Raises: Refused; BytesLost, if the backup was emptied."""
        if self._last_change is not None:
            await check_generation(self._objects, self.uploads.generation, self._last_change.token)

    async def _write(self, change: Point, rest: Pack) -> None:
        objects, generation = self._objects, self.uploads.generation
        await self._source.in_thread(self._note.write, change.token, change.number)
        if self._last_change is None:
            await self.uploads.put_pack(rest)
            await check_generation(objects, generation, change.token)  # the first upload may have taken hours
            await self.uploads.put_state(change)
        else:
            # With the change before it, so that the loss of one object is the loss of its bytes only.
            changes = [self._last_change, change] if self._last_change.number > 1 else [change]
            header = await self._source.in_thread(encode_header, changes, rest.pieces)
            await objects.put(recent_name(generation, change.number), header, *rest.buffers)
        await check_generation(objects, generation, change.token)


async def find_admitted(objects: Objects, source: Source, note: Note) -> Found | None:
    """The newest point of a backup that this directory may continue. Raises: BackupError, Refused."""
    found = await (find_point_to_continue if note.exists else find_point)(objects)
    if found is not None:
        await admit(found.point, source, note)
    return found


async def admit(newest: Point, source: Source, note: Note) -> None:
    """Check the note, and the data too, as files may have been copied at different moments. Raises: Refused."""
    note.check(newest)
    if source.commit < newest.commit:
        raise refusal(newest, "this data directory is older")
    if not await source.meta.has_cluster_id_of(newest.rows):
        raise refusal(newest, "this data directory has lost its meta.sqlite")
