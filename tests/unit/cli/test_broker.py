"""The flags of `logmq serve` mean the same to the fast parser and to click."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.cli.broker import CONFIG, read_flags
from logmq.cli.commands import serve
from logmq.config import SETTINGS

FLAGS = [f"--{CONFIG}", *[setting.flag for setting in SETTINGS.values()]]
SWITCHES = [setting.flag for setting in SETTINGS.values() if setting.kind.switch]
VALUES = st.text(st.characters(codec="ascii", exclude_categories=["Cc"]), max_size=5)
WORDS = st.one_of(
    st.tuples(st.sampled_from(FLAGS), VALUES),
    st.builds("{}={}".format, st.sampled_from(FLAGS), VALUES).map(lambda word: (word,)),
    st.sampled_from([*SWITCHES, "--help", "--prot", "-h", "--", "x"]).map(lambda word: (word,)),
)


def read_by_click(words: list[str]) -> dict[str, Any]:
    """The flags that click gives to the command, without those that were not given."""
    given: dict[str, Any] = {}
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(serve, "run_broker", given.update)
        serve.serve.main(words)
    return {name: value for name, value in given.items() if value not in (None, ())}


@given(st.lists(WORDS, max_size=4))
def test_fast_parser_agrees_with_click(groups: list[tuple[str, ...]]) -> None:
    """It either returns the same flags, or leaves the command line to click."""
    words = [word for group in groups for word in group]
    flags = read_flags(words)
    if flags is not None:
        given = read_by_click(words)
        assert {name: str(value) if name == CONFIG else value for name, value in given.items()} == {
            name: tuple(value) if isinstance(value, list) else value for name, value in flags.items()
        }


@pytest.mark.parametrize(
    ("line", "flags"),
    [
        ("", {}),
        ("--port 8080 --data-dir=data", {"port": "8080", "data_dir": "data"}),
        ("--host 0.0.0.0 --insecure --port 1", {"host": "0.0.0.0", "insecure": True, "port": "1"}),
        ("--listen=a:1 --listen b:2 --config x.toml", {"listen": ["a:1", "b:2"], "config": "x.toml"}),
        ("--port", None),
        ("--port --host x", None),
        ("--insecure=true", None),
        ("--help", None),
        ("--prot 8080", None),
        ("8080", None),
    ],
)
def test_fast_parser_handles_simple_flags(line: str, flags: dict[str, Any] | None) -> None:
    """These are `--flag value`, `--flag=value`, switches and repeated flags."""
    assert read_flags(line.split()) == flags
