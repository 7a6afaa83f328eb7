"""Reads the text of a .proto file with the grammar of the library proto-schema-parser.

The library's own syntax tree is not used, because it loses escapes, octal numbers and the difference between strings
and names. Each `node` here is a node of the grammar's parse tree.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from antlr4 import CommonTokenStream
from antlr4.error.ErrorListener import ErrorListener
from antlr4.ListTokenSource import ListTokenSource
from proto_schema_parser.antlr.ProtobufParser import ProtobufParser

from logmq.errors import shown
from logmq.schemas.errors import InvalidSchema, SchemaTooLarge
from logmq.schemas.limits import PROTOBUF_DEPTH_MAX, PROTOBUF_FILES_KEPT, PROTOBUF_TOKENS_MAX
from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.literals import integer, unquoted
from logmq.schemas.protobuf.tokens import tokens_of

_STRING_OR_COMMENT = re.compile(r"""("(?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?)|//[^\n]*|/\*(?s:.*?)(?:\*/|(\Z))""")
_TOKEN = re.compile(r"""\w+|"(?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?|\S""")
_EDITIONS = ("2023", "2024")
_WRAPPER = "__list__"


@lru_cache(maxsize=PROTOBUF_FILES_KEPT)
def read_file(text: str) -> tree.File:
    """The declarations of a file. Raises: InvalidSchema."""
    text = _STRING_OR_COMMENT.sub(_without_comment, text.removeprefix("\ufeff"))
    if not text.strip():
        raise InvalidSchema("the Protobuf schema is empty")
    _check_limits(text)
    tokens = list(tokens_of(_with_lists_wrapped(text)))
    parser = ProtobufParser(CommonTokenStream(ListTokenSource(tokens)))
    parser.removeErrorListeners()  # by default, the library prints errors and goes on
    parser.addErrorListener(_Refusal())
    return _file(parser.file_())


def _without_comment(match: re.Match[str]) -> str:
    """The grammar allows comments only in some places. Line numbers stay as they are, for error messages."""
    if match[2] is not None:
        raise InvalidSchema("the Protobuf schema has a comment that does not end")
    return match[1] or "\n" * match[0].count("\n") or " "


def _check_limits(text: str) -> None:
    tokens = _TOKEN.findall(text)
    if len(tokens) > PROTOBUF_TOKENS_MAX:
        raise SchemaTooLarge(
            f"the Protobuf schema has {len(tokens)} words and symbols; the limit is {PROTOBUF_TOKENS_MAX}"
        )
    depth = 0
    for token in tokens:
        depth += (token in "{[<") - (token in "}]>")
        if depth > PROTOBUF_DEPTH_MAX:
            raise InvalidSchema(f"the Protobuf schema is nested too deeply; the limit is {PROTOBUF_DEPTH_MAX} levels")


def _with_lists_wrapped(text: str) -> str:
    """Confluent accepts a list as an option's value. The grammar does so only inside a message."""
    previous, is_value = "", list[bool]()

    def wrapped(match: re.Match[str]) -> str:
        nonlocal previous
        token, before, previous = match[0], previous, match[0]
        if token == "[":
            is_value.append(before == "=")
            return f"{{{_WRAPPER}:[" if is_value[-1] else token
        return "]}" if token == "]" and is_value and is_value.pop() else token

    return _TOKEN.sub(wrapped, text)


class _Refusal(ErrorListener):  # type: ignore[misc]
    def syntaxError(self, _parser: Any, _token: Any, line: int, column: int, message: str, _error: Any) -> None:  # noqa: N802
        reason = message.partition(" expecting {")[0].replace("no viable alternative at input", "unexpected")
        raise InvalidSchema(f"the Protobuf schema has a syntax error in line {line}, column {column + 1}: {reason}")


def _all(elements: Iterable[Any], *rules: str) -> list[Any]:
    """The declarations among these elements that match one of the rules, in their order."""
    return [node for element in elements for rule in rules if (node := getattr(element, rule)()) is not None]


def _file(node: Any) -> tree.File:
    elements = node.fileElement()
    packages = [each.packageName().getText() for each in _all(elements, "packageDecl")]
    if len(packages) > 1:
        raise InvalidSchema("the Protobuf schema has more than one package statement")
    return tree.File(
        syntax=_syntax(node),
        package="".join(packages),
        imports=[_import(each) for each in _all(elements, "importDecl")],
        options=_options(elements),
        messages=[_message(each.messageName(), each) for each in _all(elements, "messageDecl")],
        enums=[_enum(each) for each in _all(elements, "enumDecl")],
        extends=[_extend(each) for each in _all(elements, "extensionDecl")],
        services=[_service(each) for each in _all(elements, "serviceDecl")],
    )


def _syntax(file: Any) -> str:
    if (node := file.syntaxDecl()) is not None:
        name, known = _text(node.syntaxLevel()), ("proto2", "proto3")
    elif (node := file.editionDecl()) is not None:
        name, known = _text(node.editionLevel()), _EDITIONS
    else:
        return ""
    if name not in known:
        raise InvalidSchema(f"the Protobuf {node.start.text} must be {' or '.join(known)}, not {shown(name)}")
    return name


def _import(node: Any) -> tree.Import:
    return tree.Import("public" if node.PUBLIC() else "weak" if node.WEAK() else "", _text(node.importedFileName()))


def _message(name: Any, node: Any) -> tree.Message:
    elements = node.messageElement()
    return tree.Message(
        name=name.getText(),
        fields=[_field(each) for each in _all(elements, "messageFieldDecl", "mapFieldDecl", "groupDecl")],
        options=_options(elements),
        oneofs=[_oneof(each) for each in _all(elements, "oneofDecl")],
        reserved=[_ranges(each, each.tagRanges()) for each in _all(elements, "messageReservedDecl")],
        extension_ranges=[_ranges(each, each.tagRanges()) for each in _all(elements, "extensionRangeDecl")],
        extends=[_extend(each) for each in _all(elements, "extensionDecl")],
        messages=[_message(each.messageName(), each) for each in _all(elements, "messageDecl")],
        enums=[_enum(each) for each in _all(elements, "enumDecl")],
    )


def _field(node: Any) -> tree.Field:
    """The grammar has seven rules for fields. In all, what precedes the name is an optional label and the type."""
    if node.fieldName() is None:
        node = node.fieldDeclWithCardinality()
    *labels, kind = node.children[: node.children.index(node.fieldName())]
    label, name = "".join(each.getText() for each in labels), node.fieldName().getText()
    number, options = integer(node.fieldNumber().getText()), _compact_options(node)
    if hasattr(node, "mapType"):
        return tree.Field(label, kind.typeName().getText(), name, number, options, kind.mapKeyType().getText())
    if hasattr(node, "messageElement"):
        return tree.Field(label, name, name.lower(), number, options, group=_message(node.fieldName(), node))
    return tree.Field(label, kind.getText(), name, number, options)


def _oneof(node: Any) -> tree.Block:
    fields = [_field(each) for each in _all(node.oneofElement(), "oneofFieldDecl", "oneofGroupDecl")]
    return tree.Block(node.oneofName().getText(), fields, _options(node.oneofElement()))


def _extend(node: Any) -> tree.Block:
    fields = [_field(each) for each in _all(node.extensionElement(), "extensionFieldDecl", "groupDecl")]
    return tree.Block(node.extendedMessage().getText(), fields)


def _enum(node: Any) -> tree.Enum:
    elements = node.enumElement()
    constants = [
        tree.Constant(each.enumValueName().getText(), integer(each.enumValueNumber().getText()), _compact_options(each))
        for each in _all(elements, "enumValueDecl")
    ]
    reserved = [
        _ranges(each, each.enumValueRanges(), tree.ENUM_NUMBER_MAX) for each in _all(elements, "enumReservedDecl")
    ]
    return tree.Enum(node.enumName().getText(), constants, reserved, _options(elements))


def _ranges(node: Any, numbers: Any, maximum: int = tree.FIELD_NUMBER_MAX) -> tree.Ranges:
    if numbers is None:
        return tree.Ranges([_string(each) for each in node.names().stringLiteral()])
    ranges = [
        tree.Range(*(maximum if end.getText() == "max" else integer(end.getText()) for end in each.children[::2]))
        for each in numbers.children[::2]  # the others are commas, and "to"
    ]
    return tree.Ranges(ranges, _compact_options(node) if hasattr(node, "compactOptions") else ())


def _service(node: Any) -> tree.Service:
    methods = [
        tree.Method(
            each.methodName().getText(),
            _argument(each.inputType().messageType()),
            _argument(each.outputType().messageType()),
            _options(each.methodElement()),
        )
        for each in _all(node.serviceElement(), "methodDecl")
    ]
    return tree.Service(node.serviceName().getText(), methods, _options(node.serviceElement()))


def _argument(node: Any) -> tree.Argument:
    return tree.Argument(node.methodDeclTypeName().getText(), node.STREAM() is not None)


def _options(elements: Iterable[Any]) -> list[tree.Option]:
    return [_option(each) for each in _all(elements, "optionDecl")]


def _compact_options(owner: Any) -> list[tree.Option]:
    node = owner.compactOptions()
    return [] if node is None else [_option(each) for each in node.compactOption()]


def _option(node: Any) -> tree.Option:
    return tree.Option(node.optionName().getText(), _value(node.optionValue()))


def _value(node: Any) -> tree.Value:
    if isinstance(node, ProtobufParser.ScalarValueContext):
        return str(node.getText()) if node.stringLiteral() is None else _string(node.stringLiteral())
    if isinstance(node, (ProtobufParser.ListLiteralContext, ProtobufParser.ListOfMessagesLiteralContext)):
        return [_value(each) for each in node.children[1:-1:2]]
    if not hasattr(node, "messageTextFormat") or node.messageTextFormat() is None:
        return _value(node.children[0])
    message: dict[str, tree.Value] = {}
    for field in node.messageTextFormat().messageLiteralField():
        tree.add_member(message, field.messageLiteralFieldName().getText(), _value(field.children[-1]))
    return message.get(_WRAPPER, message)


def _string(node: Any) -> bytes:
    return b"".join(unquoted(part.getText()) for part in node.STRING_LITERAL())


def _text(node: Any) -> str:
    return _string(node.stringLiteral()).decode(errors="replace")
