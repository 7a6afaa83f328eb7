"""Finds the files that a file imports, and replaces its type names with full names that begin with a dot."""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from logmq.errors import shown
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.decompiling import well_known_file

type Declared = dict[str, tree.Message | tree.Enum | tree.Field]

_CUSTOM_OPTION = re.compile(r"\(([\w.]+)\)")


class Linker:
    """Links one schema with all that it imports."""

    def __init__(self, find_reference: Callable[[str], tree.File | None]) -> None:
        self._find_reference = find_reference
        self._exported: dict[str, Declared] = {}
        self._started: set[str] = set()
        self.files: dict[str, tree.File] = {}
        """The linked files by their paths."""
        self.registered: dict[str, tree.File] = {}
        """The linked files without the well-known ones, which need no reference."""
        self.types: Declared = {}
        """What all files declare, by full names."""
        self.missing: list[str] = []
        """Imports without a reference. As in Confluent's registry, they are allowed unless their types are needed."""

    def link(self, path: str, file: tree.File, *, is_registered: bool = True) -> tree.File:
        """Link a file, after the files that it imports. Raises: InvalidSchema."""
        self._started.add(path)
        own: Declared = dict(tree.declarations(file, file.package))
        visible, exported = dict(own), dict(own)
        for each in file.imports:
            imported = self._import(each.path)
            visible = imported | visible
            if each.modifier == "public":
                exported = imported | exported
        self._exported[path] = exported
        self.types |= own
        if not is_registered:  # it comes from a descriptor, which has full names
            self.files[path] = file
            return file

        try:
            self.files[path] = _Scope(visible, file.package).file(file)
        except InvalidSchema as error:
            if not self.missing:
                raise
            hint = f"it imports {shown(self.missing[0])}, but has no reference with that name"
            raise InvalidSchema(f"{error}; {hint}") from None
        self.registered[path] = self.files[path]
        return self.files[path]

    def _import(self, path: str) -> Declared:
        if path in self._exported:
            return self._exported[path]
        if path in self._started:
            raise InvalidSchema(f"the Protobuf file {shown(path)} imports itself, directly or through others")
        if (file := self._find_reference(path)) is not None:
            self.link(path, file)
        elif (file := well_known_file(path)) is not None:
            self.link(path, file, is_registered=False)
        else:
            self.missing.append(path)
            self._exported[path] = {}
        return self._exported[path]


class _Scope:
    """A package or a message, from which names are looked up outwards."""

    def __init__(self, visible: Declared, name: str) -> None:
        self._visible = visible
        self._name = name

    def file(self, file: tree.File) -> tree.File:
        return replace(
            file,
            options=self._options(file.options),
            messages=[self._message(each) for each in file.messages],
            enums=[self._enum(each) for each in file.enums],
            extends=[self._extend(each) for each in file.extends],
            services=[self._service(each) for each in file.services],
        )

    def _message(self, message: tree.Message) -> tree.Message:
        inner = _Scope(self._visible, tree.joined(self._name, message.name))
        return replace(
            message,
            fields=[inner._field(each) for each in message.fields],
            options=inner._options(message.options),
            oneofs=[inner._block(each) for each in message.oneofs],
            extends=[inner._extend(each) for each in message.extends],
            messages=[inner._message(each) for each in message.messages],
            enums=[inner._enum(each) for each in message.enums],
        )

    def _field(self, field: tree.Field) -> tree.Field:
        kind = field.type if field.type in tree.SCALARS else self._type(field.type, field.name)
        group = field.group and self._message(field.group)
        return replace(field, type=kind, options=self._options(field.options), group=group)

    def _block(self, block: tree.Block) -> tree.Block:
        return tree.Block(block.name, [self._field(each) for each in block.fields], self._options(block.options))

    def _extend(self, extend: tree.Block) -> tree.Block:
        return replace(self._block(extend), name=self._type(extend.name, "extend"))

    def _enum(self, enum: tree.Enum) -> tree.Enum:
        constants = [replace(each, options=self._options(each.options)) for each in enum.constants]
        return replace(enum, constants=constants, options=self._options(enum.options))

    def _service(self, service: tree.Service) -> tree.Service:
        methods = [
            tree.Method(
                each.name,
                each.request._replace(type=self._type(each.request.type, each.name)),
                each.response._replace(type=self._type(each.response.type, each.name)),
                self._options(each.options),
            )
            for each in service.methods
        ]
        return tree.Service(service.name, methods, self._options(service.options))

    def _options(self, options: Sequence[tree.Option]) -> list[tree.Option]:
        return [tree.Option(_CUSTOM_OPTION.sub(self._extension, name), value) for name, value in options]

    def _extension(self, match: re.Match[str]) -> str:
        """An option that is not declared is kept as it is, since it does not affect the data."""
        found = (name for name in self._candidates(match[1]) if isinstance(self._visible[name], tree.Field))
        return f"({next(found, match[1].removeprefix('.'))})"

    def _type(self, name: str, user: str) -> str:
        for candidate in self._candidates(name):
            if not isinstance(self._visible[candidate], tree.Field):
                return f".{candidate}"
        raise InvalidSchema(
            f"the type {shown(name)} of {shown(tree.joined(self._name, user))} "
            "is not defined in the schema or in a file that it imports"
        )

    def _candidates(self, name: str) -> Iterator[str]:
        parts = [] if name.startswith(".") else self._name.split(".")
        for count in range(len(parts), -1, -1):
            if (candidate := tree.joined(".".join(parts[:count]), name.removeprefix("."))) in self._visible:
                yield candidate
