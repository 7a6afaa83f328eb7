"""The table of commands: their grammar, help, rights and audit. docs/reference/text-protocol.md must match.

A command is a line: its name, in any letter case, then words separated by spaces. A message or a password is the rest
of its line, unchanged. The bytes of a WRITE follow its line.
"""

from collections.abc import Callable, Mapping
from functools import partial
from operator import call
from typing import Any

from msgspec import Struct

from logmq.limits import PARTITION_COUNT_MAX
from logmq.protocols.rights import Rights, needs
from logmq.protocols.text import job_arguments
from logmq.protocols.text.arguments import (
    parse_count,
    parse_expiry,
    parse_format,
    parse_group,
    parse_length,
    parse_offset,
    parse_partition,
    parse_partition_count,
    parse_password,
    parse_settings,
    parse_start,
    parse_topic,
    parse_user,
    split_words,
)
from logmq.protocols.text.errors import BadCount, MissingArgument, UnexpectedArgument, UnknownCommand
from logmq.protocols.text.requests import (
    AddToken,
    AddUser,
    AlterTopic,
    AnnouncedWrite,
    Authenticate,
    ChangeRule,
    Commit,
    Consume,
    ConsumeEdge,
    ConsumeMany,
    CreateTopic,
    DeleteGroup,
    DescribeGroup,
    DescribeTopic,
    DropToken,
    DropTopic,
    DropUser,
    Edge,
    Follow,
    GetCommitted,
    Help,
    Invalid,
    ListGroups,
    ListRules,
    ListTokens,
    ListTopics,
    ListUsers,
    NameProtocol,
    Ping,
    ProduceMessages,
    Quit,
    Request,
    SetPassword,
)
from logmq.security.access import Access
from logmq.wire.acl import CLUSTER_NAME, ResourceType, parse_rule
from logmq.wire.protocol import PROTOCOL

type Parsed = Request | AnnouncedWrite


class Command(Struct, frozen=True):
    """One command. `parse` takes the rest of the line after the name and a space, and raises LogMQError."""

    name: str
    arguments: str
    effect: str
    answers: str
    example: str
    parse: Callable[[bytes], Parsed]
    rights: Rights
    """The required ones are checked before anything else, so that answers do not reveal what exists. Handlers check the
    others. Those of PRODUCE are checked for each partition, since some lines of a run may be stored; SEND and DONE,
    which also overlap, check theirs as they start."""
    action: str | None = None
    """Its name in the audit log, if it changes something for others."""

    @property
    def usage(self) -> str:
        """The form of the line."""
        return f"{self.name} {self.arguments}".rstrip()


def check_rights(access: Access, request: Request) -> None:
    """Check that the client has the rights for a request. Raises: NotAuthorized."""
    if not isinstance(request, Invalid):  # which is answered with its own error
        for operation, type in command_of(request).rights.required:
            access.require(operation, type, _NAME_OF[type](request))


def command_of(request: Request) -> Command:
    """The row of a valid request, which is that of PRODUCE for a WRITE."""
    return COMMANDS[request.command.encode()]


def _topic_of(request: Any) -> str:
    topic: str = request.partition.topic if hasattr(request, "partition") else request.topic
    return topic


_NAME_OF: Mapping[ResourceType, Callable[[Any], str]] = {
    ResourceType.TOPIC: _topic_of,
    ResourceType.GROUP: lambda request: request.group,
    ResourceType.CLUSTER: lambda _request: CLUSTER_NAME,
}
"""The resource that a request names."""


def parse_line(line: bytes) -> Parsed:
    """The request in a line (without its newline). Raises: LogMQError."""
    word, _, rest = line.partition(b" ")
    command = COMMANDS.get(word.upper())
    if command is None:
        raise UnknownCommand(word)
    return command.parse(rest)


_TARGET = "<topic>[/<partition>]"
_RECEIPT = "<group> <topic> <receipt>"
_START = "<offset|earliest|latest>"


def _words(kind: Any, **parsers: Callable[[bytes], object]) -> Callable[[bytes], Parsed]:
    """The parser of a command that has one word for each field of its request, by the words' names."""
    names = [f"<{name}>" for name in parsers]

    def parse(rest: bytes) -> Request:
        words = split_words(rest, _usage(kind.command), names)
        request: Request = kind(*map(call, parsers.values(), words))  # noqa: B912 - the keyword is slow
        return request

    return parse


def _produce(rest: bytes) -> ProduceMessages:
    target, space, payload = rest.partition(b" ")
    if not target and not space:
        raise MissingArgument("<topic>", _usage("PRODUCE"))
    partition = parse_partition(target)
    if not space:
        raise MissingArgument("<message>", _usage("PRODUCE"))
    return ProduceMessages([partition], [[payload]], None, len(rest))


def _write(rest: bytes) -> AnnouncedWrite:
    words = split_words(rest, _usage("WRITE"), ("<topic>", "<length>"))
    length = parse_length(words[1])
    return AnnouncedWrite(parse_partition(words[0]), length)


def _consume(rest: bytes) -> Consume | ConsumeEdge | ConsumeMany:
    words = split_words(rest, _usage("CONSUME"), ("<topic>", "<offset>"), 1)
    partition = parse_partition(words[0])
    start = parse_start(words[1])
    if len(words) == 3:
        return ConsumeMany(partition, start, parse_count(words[2]))
    if isinstance(start, Edge):
        return ConsumeEdge(partition, start)
    return Consume(partition, [start])


def _create(rest: bytes) -> CreateTopic:
    words = split_words(rest, _usage("CREATE"), ("<topic>",), _SETTING_COUNT_MAX)
    topic = parse_topic(words[0])
    counted = len(words) > 1 and b"=" not in words[1]
    overrides = parse_settings(words[2 if counted else 1 :])
    stored = parse_format(overrides.pop("format")) if "format" in overrides else None
    return CreateTopic(topic, parse_partition_count(words[1]) if counted else None, overrides, stored)


def _alter(rest: bytes) -> AlterTopic:
    words = split_words(rest, _usage("ALTER"), ("<topic>", "<setting>=<value>"), _SETTING_COUNT_MAX)
    topic = parse_topic(words[0])
    overrides = parse_settings(words[1:])
    count = overrides.pop("partitions", None)
    if count == "default":
        raise BadCount(b"default", PARTITION_COUNT_MAX)
    return AlterTopic(topic, None if count is None else parse_partition_count(count.encode()), overrides)


def _acl(rest: bytes) -> ChangeRule:
    words = split_words(rest, _usage("ACL"), ("<add|remove>", "<allow|deny>", "<user>", "<operation>", "<resource>"), 1)
    verb = words[0].lower()
    if verb not in {b"add", b"remove"}:
        raise UnexpectedArgument(words[0], _usage("ACL"))
    return ChangeRule(parse_rule(b" ".join(words[1:]).decode("utf-8", "backslashreplace")), verb == b"remove")


def _auth(rest: bytes) -> Authenticate:
    return Authenticate(*_user_and_password(rest, _usage("AUTH")))


def _add_user(rest: bytes) -> AddUser:
    usage = _usage("ADDUSER")
    words = split_words(b" ".join(rest.split(b" ", 2)[:2]), usage, ("<user>", "<user|superuser>"))
    role = words[1].lower()
    if role not in {b"user", b"superuser"}:
        raise MissingArgument("<user|superuser>", usage)
    password = parse_password(rest.split(b" ", 2)[2] if rest.count(b" ") > 1 else b"", usage)
    return AddUser(parse_user(words[0]), role == b"superuser", password)


def _password(rest: bytes) -> SetPassword:
    return SetPassword(*_user_and_password(rest, _usage("PASSWORD")))


def _user_and_password(rest: bytes, usage: str) -> tuple[str, str]:
    user, _, password = rest.partition(b" ")
    if not user:
        raise MissingArgument("<user>", usage)
    return parse_user(user), parse_password(password, usage)


def _add_token(rest: bytes) -> AddToken:
    words = split_words(rest, _usage("ADDTOKEN"), ("<user>", "<name>"), 1)
    expires_ms = parse_expiry(words[2]) if len(words) > 2 else None
    return AddToken(parse_user(words[0]), parse_user(words[1]), expires_ms)


def _usage(name: str) -> str:
    return COMMANDS[name.encode()].usage


def _job_command(
    name: str,
    arguments: str,
    effect: str,
    answers: str,
    example: str,
    parse: Callable[[str, bytes], Parsed],
    rights: Rights = needs("read group", "read topic"),  # noqa: B008 - it is immutable
    action: str | None = None,
) -> Command:
    """The row of a command whose parser is in `job_arguments.py`."""
    return Command(name, arguments, effect, answers, example, partial(parse, f"{name} {arguments}"), rights, action)


_SETTING_COUNT_MAX = 48
"""Words allowed after the topic of a CREATE or ALTER; there are fewer settings."""

_TABLE = (
    Command("PRODUCE", f"{_TARGET} <message>",
        "appends the rest of the line as a message; creates the topic if it is missing",
        "OK <offset>", "PRODUCE greetings hello world", _produce, needs(remark="write topic, and create to make it")),
    Command("WRITE", f"{_TARGET} <length>",
        "appends the <length> bytes that follow this line, then a newline: for messages that contain newlines",
        "OK <offset>", "WRITE greetings 5", _write, needs(remark="write topic, and create to make it")),
    Command("CONSUME", f"{_TARGET} {_START} [<count>]",
        "reads the first message at or after an offset, or up to <count> of them",
        "MESSAGE <offset> <length> <payload> or EOF; with a count, that many MESSAGE lines, then END <next offset>",
        "CONSUME greetings 0", _consume, needs("read topic")),
    Command("FOLLOW", f"{_TARGET} {_START}",
        "keeps reading as messages arrive, until a line is sent (an empty one will do)",
        "MESSAGE lines, then END <next offset>", "FOLLOW greetings earliest",
        _words(Follow, topic=parse_partition, offset=parse_start), needs("read topic")),
    _job_command("SEND",
        f"{_TARGET} [delay=<duration>] [due=<time>] [key=<key>] [dedup=<id>] [priority=<number>]"
        " <-- message|length=<length>>",
        "appends a job with options: the rest of the line after --, or the <length> bytes that follow this line",
        "OK <job>", "SEND emails delay=1h -- goodbye", job_arguments.parse_send,
        needs("write topic", remark="and create to make it")),
    _job_command("TAKE",
        "<group> <topic> [wait=<duration>] [count=<count>] [lock=<duration>] [worker=<name>] [encoding=base64]",
        "takes a job from a queue and locks it, or up to <count> jobs",
        "JOB <receipt> <attempt> <length> <payload> or NONE; with a count, that many JOB lines, then END <count>",
        "TAKE mailers emails wait=30s", job_arguments.parse_take),
    _job_command("DONE", _RECEIPT, "finishes a job", "OK", "DONE mailers emails 0-0-5f3a9c01d2",
        job_arguments.parse_done),
    _job_command("RETRY", f"{_RECEIPT} [delay=<duration>] [-- <reason>]",
        "reports that a job failed; it runs again after the delay or the group's back-off",
        "OK", "RETRY mailers emails 0-1-5f3a9c01d3 delay=10m -- the server is busy", job_arguments.parse_retry),
    _job_command("REJECT", f"{_RECEIPT} [-- <reason>]", "fails a job",
        "OK", "REJECT mailers emails 0-2-5f3a9c01d3 -- no such address", job_arguments.parse_reject),
    _job_command("EXTEND", f"{_RECEIPT} [lock=<duration>]", "starts the lock of a running job again",
        "OK", "EXTEND mailers emails 0-0-5f3a9c01d2 lock=5m", job_arguments.parse_extend),
    _job_command("CANCEL", "<group> <topic> <job>", "drops a job that is not running",
        "OK", "CANCEL mailers emails 0-3", job_arguments.parse_cancel, action="jobs.cancel"),
    Command("CREATE", "<topic> [<partitions>] [<setting>=<value> ...]", "creates a topic",
        "OK", "CREATE orders 3 retention.ms=7d",
        _create, needs(remark="create topic, or create cluster"), "topic.create"),
    Command("ALTER", "<topic> [partitions=<count>] [<setting>=<value> ...]",
        "changes settings (default resets one) or adds partitions",
        "OK", "ALTER orders partitions=6 retention.ms=default",
        _alter, needs(remark="alter topic for partitions, alter_configs topic for settings"), "topic.alter"),
    Command("TOPICS", "", "lists the topics", "TOPIC <name> <partitions> <format> lines, then END <count>", "TOPICS",
        _words(ListTopics), needs(remark="lists what may be described")),
    Command("DESCRIBE", "<topic>", "shows a topic's settings and partitions",
        "a TOPIC line, SETTING and PARTITION lines, then END <partition count>", "DESCRIBE orders",
        _words(DescribeTopic, topic=parse_topic),
        needs("describe topic", remark="settings are shown with describe_configs topic")),
    Command("DROP", "<topic>", "deletes a topic with all its messages", "OK", "DROP orders",
        _words(DropTopic, topic=parse_topic), needs("delete topic"), "topic.delete"),
    Command("COMMIT", f"<group> {_TARGET} <offset>", "commits the offset from which a group continues",
        "OK", "COMMIT billing orders/2 1040",
        _words(Commit, group=parse_group, topic=parse_partition, offset=parse_offset),
        needs("read group", "read topic")),
    Command("COMMITTED", f"<group> {_TARGET}", "shows a group's committed offset",
        "OFFSET <offset> or NONE", "COMMITTED billing orders/2",
        _words(GetCommitted, group=parse_group, topic=parse_partition), needs("describe group", "describe topic")),
    Command("GROUPS", "", "lists the groups", "GROUP <state> <members> <name> lines, then END <count>", "GROUPS",
        _words(ListGroups), needs(remark="lists what may be described")),
    Command("GROUP", "<group>",
        "shows a group's members, and its committed offset and lag in each partition",
        "a GROUP line, MEMBER <host> <client id> <member id> lines each with READS <topic>/<partition> lines,"
        " OFFSET <topic>/<partition> <offset> <high watermark> <lag> lines, then END <count>",
        "GROUP billing", _words(DescribeGroup, group=parse_group),
        needs("describe group", remark="shows topics that may be described")),
    Command("FORGET", "<group>", "deletes a group that has no members, with its committed offsets",
        "OK", "FORGET billing", _words(DeleteGroup, group=parse_group), needs("delete group"), "group.delete"),
    Command("ACLS", "", "lists the access rules",
        "ACL <allow|deny> <user> <operation> <resource> <host> lines, then END <count>", "ACLS",
        _words(ListRules), needs("describe cluster")),
    Command("ACL", "<add|remove> <allow|deny> <user> <operation> <resource> [<host>]",
        "adds an access rule, or removes one: a resource is topic:orders, topic:logs.*, group:*, or cluster",
        "OK", "ACL add allow User:alice read topic:orders", _acl, needs("alter cluster"), "acl.change"),
    Command("AUTH", "<user> <password>", "logs in; the password is the rest of the line",
        "OK", "AUTH alice correct-horse", _auth, needs()),
    Command("USERS", "", "lists the users",
        "USER <name> <user|superuser> <made, in ms> <mechanisms> lines, then END <count>", "USERS",
        _words(ListUsers), needs("describe cluster")),
    Command("ADDUSER", "<user> <user|superuser> <password>", "adds a user; superusers may do everything",
        "OK", "ADDUSER bob user staple-battery", _add_user, needs("alter cluster"), "user.create"),
    Command("PASSWORD", "<user> <password>", "changes a user's password", "OK", "PASSWORD bob another-staple",
        _password, needs(remark="alter cluster, except for one's own"), "user.password"),
    Command("DROPUSER", "<user>", "deletes a user with its tokens", "OK", "DROPUSER bob",
        _words(DropUser, user=parse_user), needs("alter cluster"), "user.delete"),
    Command("TOKENS", "", "lists the tokens, which programs use over HTTP in place of a password",
        "TOKEN <user> <name> <made, in ms> <valid until, in ms|never> lines, then END <count>", "TOKENS",
        _words(ListTokens), needs(remark="describe cluster to see all; else one's own")),
    Command("ADDTOKEN", "<user> <name> [<valid until, in ms>]", "creates a token for a user, and shows it only once",
        "SECRET <token>", "ADDTOKEN alice ci 1893456000000",
        _add_token, needs(remark="alter cluster, except for one's own"), "token.create"),
    Command("DROPTOKEN", "<user> <name>", "revokes a token", "OK", "DROPTOKEN alice ci",
        _words(DropToken, user=parse_user, name=parse_user),
        needs(remark="alter cluster, except for one's own"), "token.delete"),
    Command("PING", "", "checks that the broker responds", "PONG", "PING", _words(Ping), needs()),
    Command("PROTOCOL", "<number>", "checks that the broker serves this protocol number, or closes the connection",
        "OK", f"PROTOCOL {PROTOCOL}", _words(NameProtocol, number=parse_count), needs()),
    Command("HELP", "", "lists the commands", "a HELP line for each, then END", "HELP",
        _words(Help), needs()),
    Command("QUIT", "", "closes the connection", "BYE", "QUIT", _words(Quit), needs()),
)  # fmt: skip

COMMANDS: Mapping[bytes, Command] = {command.name.encode(): command for command in _TABLE}
"""By name, in capitals."""
