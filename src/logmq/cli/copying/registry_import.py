"""Copies the subjects of another schema registry into the broker's, with their ids, versions and GUIDs."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from logmq.cli.output.terminal import ProgressLine
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.errors import MigrationRefused
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.registry.site import NotThere, RegistryUnreachable, Site
from logmq.wire.http.registry import LATEST, NewSchema, SchemaAnswer, SkippedIds

type Place = tuple[str, int]
"""A subject and a version."""

_PAGE_SIZE = 50
"""Schemas in one response, whose size is limited."""


@dataclass(slots=True)
class Contents:
    """What a registry has."""

    versions: dict[Place, SchemaAnswer] = field(default_factory=dict)
    deleted: set[Place] = field(default_factory=set)
    """The versions that are softly deleted. Old records may still have their ids."""
    configs: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The settings of the registry and of its subjects, by their paths."""
    unreadable: dict[Place, str] = field(default_factory=dict)
    """The versions that it lists but does not serve, with the reasons."""
    max_id: int = 0
    """The highest id that it is known to have given out."""
    warnings: list[str] = field(default_factory=list)

    def in_order(self) -> Iterator[Place]:
        """All versions, each after those that it refers to."""
        seen: set[Place] = set()
        stack = [(place, False) for place in reversed(self.versions)]
        while stack:
            place, is_ready = stack.pop()
            if is_ready:
                yield place
            elif place not in seen and place in self.versions:
                seen.add(place)
                stack.append((place, True))
                stack += [((one.subject, one.version), False) for one in self.versions[place].references or ()]


def subject_path(subject: str, root: str = "subjects") -> str:
    """The path of a subject, or of its config."""
    return f"/{root}/{quote(subject, safe='')}"


async def read_registry(source: Site) -> Contents:
    """Read everything, so that a source that fails leaves the broker unchanged. Raises: MigrationRefused."""
    contents = Contents()
    try:
        subjects = await _get(source, "/subjects?deleted=true", list[str])
        with ProgressLine("reading", len(subjects), unit="versions") as shown:
            for subject in subjects:
                shown.advance(1, await _read_subject(source, subject, contents))
        with suppress(NotThere):
            contents.configs["/config"] = await _get(source, "/config", dict[str, Any])
        await _read_max_id(source, contents)
        await _read_aliases(source, contents)
    except UndecodablePayload as error:
        raise MigrationRefused(f"{error}; nothing was imported") from None
    return contents


async def _read_subject(source: Site, subject: str, contents: Contents) -> int:
    path, live = f"{subject_path(subject)}/versions", set()
    numbers = await _get(source, f"{path}?deleted=true", list[int])
    with suppress(NotThere):  # all are deleted
        live = set(await _get(source, path, list[int]))
    for number in numbers:
        try:
            contents.versions[subject, number] = await _read_version(source, f"{path}/{number}")
        except RegistryUnreachable:
            raise
        except UndecodablePayload as error:
            contents.unreadable[subject, number] = str(error)
        if number not in live:
            contents.deleted.add((subject, number))
    await _read_config(source, subject, contents)
    return len(numbers)


async def _read_version(source: Site, path: str) -> SchemaAnswer:
    found = await _get(source, f"{path}?deleted=true", SchemaAnswer)
    if found.id is None:
        raise UndecodablePayload(f"{source.name} names no id at {path}")
    # A reference may name the default context, which the list of subjects leaves out.
    references = [replace(one, subject=one.subject.removeprefix(":.:")) for one in found.references or ()]
    return replace(found, references=tuple(references))


async def _read_config(source: Site, subject: str, contents: Contents) -> None:
    path = subject_path(subject, "config")
    with suppress(NotThere):  # with ownOnly, LogMQ leaves out a level that the subject only inherits
        contents.configs[path] = await _get(source, f"{path}?ownOnly=true", dict[str, Any])


async def _read_max_id(source: Site, contents: Contents) -> None:
    if not contents.versions:
        return
    contents.max_id = max(one.id or 0 for one in contents.versions.values())
    with _optional("the highest id", contents):
        found = await _get(source, f"/schemas/ids/{contents.max_id}?fetchMaxId=true", SchemaAnswer)
        contents.max_id = max(contents.max_id, found.max_id or 0)


async def _read_aliases(source: Site, contents: Contents) -> None:
    """Aliases are not listed as subjects, but only with the schemas that they stand for."""
    subject_count = len({subject for subject, _ in contents.versions})
    with _optional("the aliases", contents):
        for offset in range(0, subject_count, _PAGE_SIZE):
            path = f"/schemas?aliases=true&latestOnly=true&offset={offset}&limit={_PAGE_SIZE}"
            for found in await _get(source, path, list[SchemaAnswer]):
                for alias in found.aliases or ():
                    await _read_config(source, alias, contents)


@contextmanager
def _optional(what: str, contents: Contents) -> Iterator[None]:
    """Tolerate the failure of calls that not all registries have."""
    try:
        with suppress(NotThere):
            yield
    except UndecodablePayload as error:
        contents.warnings.append(f"could not read {what}: {error}")


async def _get[T](source: Site, path: str, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(await source.get(path), type=kind)
    except msgspec.DecodeError:
        raise UndecodablePayload(f"the server at {source.name} is not a schema registry") from None


class Import:
    """Writes the contents to a broker. What the broker refuses is reported, and the rest is still copied."""

    def __init__(self, link: HttpLink, report: Callable[[str], None]) -> None:
        self._link = link
        self._report = report
        self.imported: dict[Place, None] = {}
        self._left_out: set[Place] = set()
        self.problem_count = 0

    async def run(self, contents: Contents) -> str:
        """Import with the registry in import mode, and then put its mode back. Returns that. Raises: ClientError."""
        before = await self._link.ask("GET", "/mode")
        try:
            await self._link.ask("PUT", "/mode?force=true", b'{"mode": "IMPORT"}')
            await self._copy(contents)
            await self._skip_used_ids(contents)
        finally:
            await self._link.ask("PUT", "/mode?force=true", before)
        return str(msgspec.json.decode(before)["mode"])

    async def _copy(self, contents: Contents) -> None:
        for warning in contents.warnings:
            self._report(warning)
        for (subject, number), reason in contents.unreadable.items():
            self._refused(f"{subject}, version {number}", reason)
        with ProgressLine("importing", len(contents.versions), unit="versions") as shown:
            for subject, number in contents.in_order():
                if await self._copy_version(subject, number, contents):
                    self.imported[subject, number] = None
                else:
                    self._left_out.add((subject, number))
                shown.advance(1)
        for subject, number in reversed(self.imported):
            if (subject, number) in contents.deleted:
                await self._send(f"{subject}, version {number}", "DELETE", f"{subject_path(subject)}/versions/{number}")
        for path, config in contents.configs.items():
            await self._send(path, "PUT", path, config)

    async def _skip_used_ids(self, contents: Contents) -> None:
        """Records may have the id of a schema that was deleted or not imported, so no new schema may get it."""
        highest = max((contents.versions[place].id or 0 for place in self.imported), default=None)
        if highest is None or highest >= contents.max_id:
            return
        with suppress(RequestRefused):  # the user may only have the right to write
            body = await self._link.ask("GET", f"/schemas/ids/{highest}?fetchMaxId=true")
            highest = msgspec.json.decode(body, type=SchemaAnswer).max_id or highest
        if highest < contents.max_id:
            skipped = msgspec.json.decode(await self._link.ask("POST", "/schemas/skip-ids"), type=SkippedIds)
            self._report(f"the other registry has used more ids, so new schemas get ids from {skipped.next_id} on")

    async def _copy_version(self, subject: str, number: int, contents: Contents) -> bool:
        found = contents.versions[subject, number]
        what = f"{subject}, version {number}"
        for one in found.references or ():
            place = (one.subject, one.version)
            if one.version == LATEST or place in self.imported:
                continue
            # The broker may have another schema under that number, with which records would be decoded wrongly.
            # That is no risk if an earlier run has copied this version: sending it again changes nothing.
            if place in self._left_out or (await self._may_have(*place) and not await self._has(subject, number)):
                reason = f"it refers to version {one.version} of subject '{one.subject}', which was not imported"
                return self._refused(what, reason)
        body = NewSchema(
            found.schema, found.schema_type, found.references, found.metadata, found.rule_set, number, found.id,
            found.guid,
        )  # fmt: skip
        return await self._send(what, "POST", f"{subject_path(subject)}/versions", body)

    async def _has(self, subject: str, number: int) -> bool:
        with suppress(RequestRefused):
            await self._link.ask("GET", f"{subject_path(subject)}/versions/{number}?deleted=true")
            return True
        return False

    async def _may_have(self, subject: str, number: int) -> bool:
        try:
            await self._link.ask("GET", f"{subject_path(subject)}/versions/{number}?deleted=true")
        except RequestRefused as error:
            return not error.code.startswith("404")
        return True

    async def _send(self, what: str, method: str, path: str, body: object = None) -> bool:
        try:
            await self._link.ask(method, path, b"" if body is None else msgspec.json.encode(body))
        except RequestRefused as error:
            return self._refused(what, str(error))
        return True

    def _refused(self, what: str, reason: str) -> bool:
        self.problem_count += 1
        self._report(f"{what}: {reason}")
        return False
