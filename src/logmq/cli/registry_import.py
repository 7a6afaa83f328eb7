"""Copies the subjects of another schema registry into the broker's, with their ids, versions and GUIDs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar
from urllib.parse import quote

import msgspec

from logmq.cli.terminal import progress
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.errors import MigrationRefused
from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.registry.site import NotThere, Site
from logmq.wire.http.registry import LATEST, NewSchema, SchemaAnswer

T = TypeVar("T")

Place = tuple[str, int]
"""A subject and a version."""


@dataclass(slots=True)
class Contents:
    """What a registry has."""

    versions: dict[Place, SchemaAnswer] = field(default_factory=dict)
    deleted: set[Place] = field(default_factory=set)
    """The versions that are softly deleted. Old records may still have their ids."""
    configs: dict[str, dict[str, Any]] = field(default_factory=dict)
    """By path."""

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
        with progress("reading", len(subjects), unit="versions") as shown:
            for subject in subjects:
                shown.advance(1, await _read_subject(source, subject, contents))
        with suppress(NotThere):
            contents.configs["/config"] = await _get(source, "/config", dict[str, Any])
    except UndecodablePayload as error:
        raise MigrationRefused(f"{error}; nothing was imported") from None
    return contents


async def _read_subject(source: Site, subject: str, contents: Contents) -> int:
    path, live = f"{subject_path(subject)}/versions", set()
    numbers = await _get(source, f"{path}?deleted=true", list[int])
    with suppress(NotThere):  # all are deleted
        live = set(await _get(source, path, list[int]))
    for number in numbers:
        found = contents.versions[subject, number] = await _get(source, f"{path}/{number}?deleted=true", SchemaAnswer)
        if found.id is None:
            raise UndecodablePayload(f"{source.name} names no id at {path}/{number}")
        if number not in live:
            contents.deleted.add((subject, number))
    with suppress(NotThere):
        config_path = subject_path(subject, "config")
        contents.configs[config_path] = await _get(source, config_path, dict[str, Any])
    return len(numbers)


async def _get(source: Site, path: str, kind: type[T]) -> T:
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
        self.problem_count = 0

    async def run(self, contents: Contents) -> str:
        """Import with the registry in import mode, and then put its mode back. Returns that. Raises: ClientError."""
        before = await self._link.ask("GET", "/mode")
        try:
            await self._link.ask("PUT", "/mode?force=true", b'{"mode": "IMPORT"}')
            await self._copy(contents)
        finally:
            await self._link.ask("PUT", "/mode?force=true", before)
        return str(msgspec.json.decode(before)["mode"])

    async def _copy(self, contents: Contents) -> None:
        with progress("importing", len(contents.versions), unit="versions") as shown:
            for subject, number in contents.in_order():
                if await self._copy_version(subject, number, contents):
                    self.imported[subject, number] = None
                shown.advance(1, 1)
        for subject, number in reversed(self.imported):
            if (subject, number) in contents.deleted:
                await self._send(f"{subject}, version {number}", "DELETE", f"{subject_path(subject)}/versions/{number}")
        for path, config in contents.configs.items():
            await self._send(path, "PUT", path, config)

    async def _copy_version(self, subject: str, number: int, contents: Contents) -> bool:
        found = contents.versions[subject, number]
        what = f"{subject}, version {number}"
        for one in found.references or ():
            place = (one.subject, one.version)
            if one.version == LATEST or place in self.imported:
                continue
            # The broker may have another schema under that number, with which records would be decoded wrongly.
            if place in contents.versions or await self._may_have(*place):
                reason = f"it refers to version {one.version} of subject '{one.subject}', which was not imported"
                return self._refused(what, reason)
        body = NewSchema(
            found.schema, found.schema_type, found.references, found.metadata, found.rule_set, number, found.id,
            found.guid,
        )  # fmt: skip
        return await self._send(what, "POST", f"{subject_path(subject)}/versions", body)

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
