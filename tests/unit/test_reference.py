"""The reference, with its generated lists, explains all that exists, and the manual names no flag that does not."""

import html
import inspect
import re

import click
from docs.generated import command_contexts, with_lists
from tests.needs import ROOT

import logmq
from logmq.cli.app import COMMANDS
from logmq.config import SETTINGS
from logmq.protocols.http.description.manual import manual_of
from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.metrics.families import ALL_FAMILIES
from logmq.protocols.http.routes import API_ROUTES

MANUAL = [page for page in ROOT.glob("docs/*/*.md") if page.parent.name != "adr"]


def built(name):
    return with_lists((ROOT / "docs" / "reference" / name).read_text())


def test_every_command_and_option_is_explained():
    page = built("cli.md")
    assert re.findall(r"^### logmq (\S+)$", page, re.MULTILINE) == list(COMMANDS)

    for context in command_contexts():
        section = page.split(f"### {context.command_path}\n")[1].split("\n### ")[0]
        assert context.command.help
        for option in context.command.params:
            if isinstance(option, click.Option):
                assert option.help, option
                assert all(spelling in section for spelling in option.opts), option


def test_the_flags_in_the_manuals_commands_exist():
    commands = {context.command_path: context.command for context in command_contexts()}
    longest_first = "|".join(sorted(commands, key=len, reverse=True))
    for page in MANUAL:
        for name, rest in re.findall(rf"(?:^|`|\$ )({longest_first})( [^`|#\n]*)", page.read_text(), re.MULTILINE):
            known = {one for option in commands[name].params for one in (*option.opts, *option.secondary_opts)}
            assert set(re.findall(r" (--[a-z][a-z-]*)", rest)) <= {*known, "--help"}, f"{page.name}: {name}{rest}"


def test_every_http_call_is_listed_with_its_rights():
    found = re.findall(r"^### `(.*)`\n\n.+\n\nRights: (.*)\.$", built("http.md"), re.MULTILINE)
    assert dict(found) == {route.name: route.rights.words for route in API_ROUTES}


def test_the_brokers_own_page_has_rights_and_explains_optional_parameters():
    """It is the list for readers who have not built the site."""
    page = manual_of(openapi_of(API_ROUTES))
    assert all(f"Rights: {html.escape(route.rights.words)}." in page for route in API_ROUTES)
    assert "the request header whose value is the dedup id" in page


def test_every_setting_is_listed_with_its_default_and_meaning():
    page = built("settings.md")
    for one in SETTINGS.values():
        assert f"| `{one.name}` | `{one.default_text}` | {one.kind.allowed} | {one.meaning} |" in page


def test_every_metric_is_listed_with_its_kind_labels_and_meaning():
    rows = re.findall(r"^\| `((?:logmq|kafka)_\w+)` \| (\w+) \| (.*) \| (.+) \|$", built("metrics.md"), re.MULTILINE)
    assert rows == [(name, one.kind, ", ".join(one.labels), one.help) for name, one in ALL_FAMILIES.items()]
    assert all(name.endswith("_total") == (one.kind == "counter") for name, one in ALL_FAMILIES.items())


def test_every_exported_name_is_listed_and_its_methods_have_docstrings():
    page = built("python.md")
    for name in set(logmq.__all__) - {"__version__"}:
        assert f"::: logmq.{name}\n" in page
        for method, function in inspect.getmembers(getattr(logmq, name), inspect.isfunction):
            assert method.startswith("_") or inspect.getdoc(function), f"{name}.{method}"


def test_every_page_is_within_two_links_of_the_readme():
    def linked_from(page):
        return {(page.parent / target).resolve() for target in re.findall(r"\]\(([\w./-]+\.md)", page.read_text())}

    first = linked_from(ROOT / "README.md")
    assert set(MANUAL) <= first.union(*map(linked_from, first))


def test_the_manual_sends_no_user_to_the_design_decisions():
    assert [page.name for page in MANUAL if "adr/" in page.read_text()] == []
