"""`logmq acl list|add|remove`."""

import click

from logmq.cli.app import CommandGroup
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, argument, format_option, stacked
from logmq.cli.options.typed_names import force_option, refuse_typos
from logmq.cli.output.terminal import print_list
from logmq.client.address import Address
from logmq.remote.calls import TextClient
from logmq.remote.known_names import corrections
from logmq.wire.acl import WILDCARD, Pattern, Permission, ResourceType, Rule, parse_operation, parse_resource, word_of
from logmq.wire.principals import Principal


@click.group(cls=CommandGroup)
def acl() -> None:
    """List, add and remove access rules (ACLs)."""


@acl.command("list")
@click.option("--user", "-u", metavar="USER", help="List only the rules for this user.")
@server_option
@format_option
def list_rules(user: str | None, server: Address, output: OutputFormat) -> None:
    """List the access rules."""
    principal = None if user is None else Principal.parse(user)
    with TextClient(server) as client:
        rules = [rule for rule in client.acls() if principal in (None, rule.principal)]
    rows = [
        (word_of(one.permission), str(one.principal), word_of(one.operation), one.resource, one.host) for one in rules
    ]
    headers = ["PERMISSION", "USER", "OPERATION", "RESOURCE", "HOST"]
    if_empty = "there are no access rules: only superusers have access; add one with: logmq acl add"
    if principal is not None:
        if_empty = f"no access rule names {principal}"
    print_list(output, list(map(_json_of, rules)), headers, rows, if_empty)


_user = argument("user", help="The user that the rule applies to; 'User:*' matches all users.")
_operations = argument("operations", help="Comma-separated operations, such as read,write, or all.")
_resource = argument(
    "resource",
    help="topic:NAME, group:NAME, transactional_id:NAME, subject:NAME or cluster."
    " A trailing * matches a prefix: 'topic:logs.*'.",
)
_deny = click.option("--deny", is_flag=True, help="A deny rule, which overrides all allow rules.")
_host = click.option(
    "--host", metavar="ADDRESS", default=WILDCARD, help="Apply the rule only to clients from this IP address."
)
_rule_options = stacked(_user, _operations, _resource, _deny, _host, server_option)


@acl.command()
@_rule_options
@force_option
def add(user: str, operations: str, resource: str, deny: bool, host: str, force: bool, server: Address) -> None:
    """Add access rules, one for each operation. They take effect at once.

    The user, the topic or the group need not exist yet. But an unknown name is refused if it resembles one that exists.
    """
    rules = _rules(user, operations, resource, deny, host)
    if not force:
        refuse_typos(corrections(server, _names_in(rules[0])))
    with TextClient(server) as client:
        for rule in rules:
            if client.add_acl(rule):
                click.echo(f"added {rule}", err=True)
            else:
                click.echo(f"stored {rule}, which has no effect until --authentication is required", err=True)


@acl.command()
@_rule_options
def remove(user: str, operations: str, resource: str, deny: bool, host: str, server: Address) -> None:
    """Remove access rules, one for each operation. Requests that depend on them end at once."""
    rules = _rules(user, operations, resource, deny, host)
    with TextClient(server) as client:
        for rule in rules:
            client.remove_acl(rule)
            click.echo(f"removed {rule}", err=True)


def _rules(user: str, operations: str, resource: str, deny: bool, host: str) -> list[Rule]:
    """One rule for each operation. Raises: InvalidRule."""
    permission = Permission.DENY if deny else Permission.ALLOW
    kind, name, pattern = parse_resource(resource)
    return [
        Rule(permission, Principal.parse(user), parse_operation(word), kind, name, pattern, host)
        for word in operations.split(",")
    ]


def _names_in(rule: Rule) -> list[tuple[str, str]]:
    """The user and the topic or group that a rule names in full, each with its kind."""
    names = [("user", rule.principal.name)]
    if rule.pattern is Pattern.LITERAL and rule.type in {ResourceType.TOPIC, ResourceType.GROUP}:
        names.append((word_of(rule.type), rule.name))
    return [(kind, name) for kind, name in names if name != WILDCARD]


def _json_of(rule: Rule) -> dict[str, str]:
    return {
        "permission": word_of(rule.permission),
        "principal": str(rule.principal),
        "operation": word_of(rule.operation),
        "resource_type": word_of(rule.type),
        "resource_name": rule.name,
        "pattern_type": word_of(rule.pattern),
        "host": rule.host,
    }
