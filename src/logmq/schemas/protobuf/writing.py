"""Writes a .proto file in the layout that Confluent stores: declarations grouped by kind, and no comments."""

from collections.abc import Iterable, Sequence

from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.literals import quoted

_LAST_OPTIONS = {"default": 1, "json_name": 2}
"""These are attributes of a field rather than options, and the canonical text has them last."""


def text_of(file: tree.File) -> str:
    """The text of a file."""
    head = f'{"edition" if file.syntax.isdigit() else "syntax"} = "{file.syntax}";\n' if file.syntax else ""
    if file.package:
        head += f"package {file.package};\n"
    imports = sorted(file.imports, key=lambda each: each.modifier)
    sections = [
        [_words("import", each.modifier, f"{quoted(each.path.encode())};\n") for each in imports],
        _option_statements(file.options),
        [*map(_message, file.messages), *map(_enum, file.enums)],
        [_block("extend", each) for each in file.extends],
        [_service(each) for each in file.services],
    ]
    return head + "".join("\n" + "".join(section) for section in sections if section)


def value_text(value: tree.Value) -> str:
    """The text of an option's value, which is also valid in Protobuf's text format."""
    if isinstance(value, dict):
        return _listed("{", [f"{name}: {value_text(part)}" for name, part in value.items()], "}")
    if isinstance(value, list):
        return _listed("[", [value_text(part) for part in value], "]")
    return value if isinstance(value, str) else quoted(value)


def _message(message: tree.Message) -> str:
    return f"message {message.name} {_message_body(message)}"


def _message_body(message: tree.Message) -> str:
    return _body(
        [_ranges("reserved", each, tree.FIELD_NUMBER_MAX) for each in message.reserved],
        _option_statements(message.options),
        [_field(each) for each in message.fields],
        [_block("oneof", each) for each in message.oneofs],
        [_ranges("extensions", each, tree.FIELD_NUMBER_MAX) for each in message.extension_ranges],
        [_block("extend", each) for each in message.extends],
        [*map(_message, message.messages), *map(_enum, message.enums)],
    )


def _field(field: tree.Field) -> str:
    tail = f"= {field.number}{_option_list(field.options)}"
    if field.group is not None:
        return _words(field.label, "group", field.group.name, tail, _message_body(field.group))
    kind = f"map<{field.key_type}, {field.type}>" if field.key_type else field.type
    return _words(field.label, kind, field.name, f"{tail};\n")


def _block(keyword: str, block: tree.Block) -> str:
    return f"{keyword} {block.name} {_body(_option_statements(block.options), [_field(each) for each in block.fields])}"


def _enum(enum: tree.Enum) -> str:
    statements = [
        *(_ranges("reserved", each, tree.ENUM_NUMBER_MAX) for each in enum.reserved),
        *_option_statements(enum.options),
        *(f"{each.name} = {each.number}{_option_list(each.options)};\n" for each in enum.constants),
    ]
    return f"enum {enum.name} {_body(statements)}"


def _ranges(keyword: str, ranges: tree.Ranges, maximum: int) -> str:
    return f"{keyword} {', '.join(_range(each, maximum) for each in ranges.items)}{_option_list(ranges.options)};\n"


def _range(item: tree.Range | bytes, maximum: int) -> str:
    if isinstance(item, bytes):
        return quoted(item)
    if item.last is None:
        return str(item.first)
    return f"{item.first} to {'max' if item.last == maximum else item.last}"


def _service(service: tree.Service) -> str:
    return f"service {service.name} {_body(_option_statements(service.options), [*map(_method, service.methods)])}"


def _method(method: tree.Method) -> str:
    request, response = (_words("stream" * each.is_stream, each.type) for each in (method.request, method.response))
    options = _body(_option_statements(method.options)).rstrip() if method.options else ""
    return _words(f"rpc {method.name} ({request}) returns ({response})", options) + ";\n"


def _option_statements(options: Iterable[tree.Option]) -> list[str]:
    return [f"option {name} = {value_text(value)};\n" for name, value in options]


def _option_list(options: Sequence[tree.Option]) -> str:
    options = sorted(options, key=lambda option: _LAST_OPTIONS.get(option.name, 0))
    texts = [f"{name} = {value_text(value)}" for name, value in options]
    if len(texts) > 1:
        return " " + _listed("[", texts, "]")
    return f" [{texts[0]}]" if texts else ""


def _body(*sections: list[str]) -> str:
    return "{" + "".join("\n" + _indented("".join(section)) for section in sections if section) + "}\n"


def _listed(opening: str, items: list[str], closing: str) -> str:
    lines = ",\n".join(items) + "\n" if items else ""
    return f"{opening}\n{_indented(lines)}{closing}"


def _indented(lines: str) -> str:
    """Empty lines are indented too."""
    return "".join(f"  {line}\n" for line in lines.split("\n")[:-1])


def _words(*words: str) -> str:
    return " ".join(word for word in words if word)
