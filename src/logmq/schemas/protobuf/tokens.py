"""Splits the text of a .proto file into the tokens of proto-schema-parser's grammar.

The library's lexer takes longer than its parser, so it is only asked for the types of symbols and literals. It also
refuses names such as `my-db.2024.orders`, which Connect's converter makes from the names of servers and tables.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from antlr4 import InputStream
from antlr4.Token import CommonToken
from proto_schema_parser.antlr.ProtobufLexer import ProtobufLexer

_PIECE = re.compile(
    r"""
      (?: 0[xX]\w+ | (?:\d++\.?\d*+|\.\d++) (?:[eE][-+]?\d++)? ) (?![\w.-])
    | (?:reserved|to)(?=-\d)  # before a negative number
    | (?P<name> [\w.][\w.-]* )
    | (?P<plain_string> "[^"\\\0]*+" )
    | "(?:[^"\\]|\\.)*+"? | '(?:[^'\\]|\\.)*+'?
    | \S
    """,
    re.VERBOSE | re.ASCII,
)
_PART_OF_NAME = re.compile(r"\.|[^.]+")
_LITERALS = frozenset(name.strip("'") for name in ProtobufLexer.literalNames)
"""The keywords and symbols."""


def tokens_of(text: str) -> Iterator[Any]:
    """The tokens of a text without comments. What is malformed gets a type that the parser refuses."""
    for number, line in enumerate(text.split("\n"), 1):
        for match, kind in _pieces(line):
            token = CommonToken(type=kind)
            token.text = match[0]
            token.line = number
            token.column = match.start()
            yield token


def _pieces(line: str) -> Iterator[tuple[re.Match[str], int]]:
    for piece in _PIECE.finditer(line):
        if piece["name"]:
            for part in _PART_OF_NAME.finditer(line, *piece.span()):
                yield part, _type_of(part[0]) if part[0] in _LITERALS else ProtobufLexer.IDENTIFIER
        elif piece["plain_string"]:
            yield piece, ProtobufLexer.STRING_LITERAL
        else:
            yield piece, _type_of(piece[0])


@lru_cache(maxsize=256)
def _type_of(text: str) -> int:
    lexer = ProtobufLexer(InputStream(text))
    lexer.removeErrorListeners()
    token = lexer.nextToken()
    return int(token.type if token.text == text else CommonToken.INVALID_TYPE)
