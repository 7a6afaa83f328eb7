"""Each command that a message, a help text or the console names exists, and has the flags that are given to it."""

import ast
import re
from collections.abc import Iterator

import click
import pytest
from docs.generated import command_contexts
from tests.needs import ROOT

COMMANDS = {context.command_path: context.command for context in command_contexts()}
VALUE = "VALUE"
"""Stands for a part of a text that is computed."""
MENTION = re.compile(r"(?<![\w=./-])logmq((?: [a-z][\w-]*)(?: [^\s`,;()<|]+)*)")
NOT_COMMANDS = ("logmq connection", "logmq logmqs", "logmq or redis", "logmq command instead", "logmq help topic")


def texts_in(node: ast.AST) -> Iterator[str]:
    """The strings below a node of the source, and the commands that are put together from words."""
    match node:
        case ast.Constant(value=str(text)):
            yield text
            return
        case ast.JoinedStr(values=parts):
            yield "".join(map(word_of, parts))
            for part in parts:
                if isinstance(part, ast.FormattedValue):
                    yield from texts_in(part)
            return
        case ast.List(elts=[ast.Constant(value="logmq"), *_] as words):
            yield " ".join(map(word_of, words))
        case ast.Call(func=ast.Name(id="suggest") | ast.Attribute(attr="suggest"), args=[_, *words]):
            yield " ".join(["logmq task", *map(word_of, words)])
        case ast.Call(func=ast.Name(id="ContextVar")):  # its name is no message
            return
    for child in ast.iter_child_nodes(node):
        yield from texts_in(child)


def word_of(node: ast.expr) -> str:
    return str(node.value) if isinstance(node, ast.Constant) else VALUE


def mistakes_in(text: str) -> Iterator[str]:
    """The mentions of commands and flags that do not exist."""
    for mention in MENTION.finditer(text):
        if mention[0].startswith(NOT_COMMANDS):
            continue
        path = "logmq"
        words = [word.strip(".:'\"") for word in mention[1].split()]
        while isinstance(COMMANDS.get(path), click.Group) and words and re.fullmatch("[a-z][a-z-]*", words[0]):
            path += f" {words.pop(0)}"
        if path not in COMMANDS:
            yield path
            continue

        known = {"--help"} | {flag for one in COMMANDS[path].params for flag in (*one.opts, *one.secondary_opts)}
        flags = [word.partition("=")[0] for word in words if re.match("--[a-z]", word)]
        yield from (f"{path} {flag}" for flag in flags if flag not in known)


@pytest.mark.parametrize(
    ("source", "mistakes"),
    [
        ('"see `logmq task outboxes`"', ["logmq task outboxes"]),
        ('f"run: logmq task " f"retry {uuid} --forse"', ["logmq task retry --forse"]),
        ('["logmq", "groups", "cancel", name]', ["logmq groups"]),
        ('suggest(query, "workers", "--outbox")', ["logmq task workers --outbox"]),
        ('"see `logmq task` or `logmq task workers --outboxes`, and not --this"', []),
    ],
)
def test_a_wrong_command_is_noticed(source: str, mistakes: list[str]) -> None:
    assert [one for text in texts_in(ast.parse(source)) for one in mistakes_in(text)] == mistakes


def test_the_commands_that_messages_name_exist() -> None:
    texts = [(file, file.read_text()) for file in ROOT.glob("console/src/**/*.ts*")]
    for file in ROOT.glob("src/**/*.py"):
        texts += [(file, text) for text in texts_in(ast.parse(file.read_bytes())) if "logmq " in text]

    assert sum(len(MENTION.findall(text)) for _, text in texts) > 100
    assert [f"{file.relative_to(ROOT)}: {one}" for file, text in texts for one in mistakes_in(text)] == []
