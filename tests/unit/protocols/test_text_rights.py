"""The rights that each text command needs, and what a client without them can find out."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.text_user import Client

from logmq.config import Config
from logmq.protocols.text.commands import COMMANDS as TABLE
from logmq.security.rule_filter import EVERY_RULE

RIGHTS = {command.name: command.rights for command in TABLE.values()}


@pytest.fixture
async def broker(tmp_path: Path) -> AsyncIterator[AdminSession]:
    config = Config(data_dir=tmp_path, authentication="required", superusers=("root",))
    async with admin_session(tmp_path, config) as session:
        await session.context.security.users.add("carol", "correct-horse")
        await Client(session, "root").say("PRODUCE orders one\nCOMMIT billing orders 0\n", 2)
        yield session
        await session.broker.stop()


WORK = ["read group:mailers", "read topic:orders"]
COMMANDS = {
    "PRODUCE": ("PRODUCE orders two\n", ["write topic:orders"]),
    "CONSUME": ("CONSUME orders 0\n", ["read topic:orders"]),
    "FOLLOW": ("FOLLOW orders 0\n\n", ["read topic:orders"]),
    "CREATE": ("CREATE new\n", ["create topic:new"]),
    "ALTER": ("ALTER orders partitions=2 retention.ms=1d\n", ["alter topic:orders", "alter_configs topic:orders"]),
    "DESCRIBE": ("DESCRIBE orders\n", ["describe topic:orders"]),
    "DROP": ("DROP orders\n", ["delete topic:orders"]),
    "COMMIT": ("COMMIT billing orders 0\n", ["read group:billing", "read topic:orders"]),
    "COMMITTED": ("COMMITTED billing orders\n", ["describe group:billing", "describe topic:orders"]),
    "GROUP": ("GROUP billing\n", ["describe group:billing"]),
    "FORGET": ("FORGET billing\n", ["delete group:billing"]),
    "SEND": ("SEND orders -- two\n", ["write topic:orders"]),
    "TAKE": ("TAKE mailers orders\n", WORK),
    "CANCEL": ("CANCEL mailers orders 0-0\n", WORK),
    **{name: (f"{name} mailers orders 0-0-1\n", WORK) for name in ("DONE", "RETRY", "REJECT", "EXTEND")},
    "ACLS": ("ACLS\n", ["describe cluster"]),
    "USERS": ("USERS\n", ["describe cluster"]),
    "ADDUSER": ("ADDUSER bob user staple-battery\n", ["alter cluster"]),
    "DROPUSER": ("DROPUSER carol\n", ["alter cluster"]),
    "ACL": ("ACL add allow bob read topic:orders\n", ["alter cluster"]),
}


def test_every_command_is_tried() -> None:
    """Commands that are not tried need no right, or list what the client may see."""
    assert set(RIGHTS) - set(COMMANDS) <= {
        *("WRITE", "TOPICS", "GROUPS", "PING", "PROTOCOL", "HELP", "QUIT", "AUTH", "TOKENS"),
        *("PASSWORD", "ADDTOKEN", "DROPTOKEN"),  # in test_text_accounts.py
    }


@pytest.mark.parametrize("name", COMMANDS)
async def test_a_command_needs_what_the_table_says(broker: AdminSession, name: str) -> None:
    """A command is refused if any one of its rights is missing, and executed with exactly those rights."""
    line, rights = COMMANDS[name]
    client = Client(broker, "alice")
    for right in rights:
        operation, _, resource = right.partition(" ")
        assert operation in RIGHTS[name].words
        assert resource.partition(":")[0] in RIGHTS[name].words
        await broker.allow(*[f"allow alice {other}" for other in rights if other != right])
        (answer,) = await client.say(line)
        assert answer.startswith(f"ERR NOT_AUTHORIZED User:alice may not {operation} {resource}"), right
        await broker.context.security.rules.remove([EVERY_RULE])
    await broker.allow(*[f"allow alice {right}" for right in rights])
    answer = (await client.say(line))[0]
    assert answer.startswith("ERR UNKNOWN_GROUP") if "0-0-1" in line else not answer.startswith("ERR")


async def test_a_refusal_does_not_reveal_what_exists(broker: AdminSession) -> None:
    """The answers for an existing and for an unknown topic differ only in the name."""
    client = Client(broker, "alice")
    for name in ("orders", "nowhere"):
        heard = await client.say(f"CONSUME {name} 0\nPRODUCE {name} x\nDESCRIBE {name}\nDROP {name}\n", 4)
        assert [line.replace(name, "T").split(";")[0] for line in heard] == [
            f"ERR NOT_AUTHORIZED User:alice may not {operation} topic:T"
            for operation in ("read", "write", "describe", "delete")
        ]


async def test_a_size_limit_does_not_reveal_that_a_topic_exists(broker: AdminSession) -> None:
    """A message that is larger than the topic takes is refused for the missing right, like any other."""
    await Client(broker, "root").say("CREATE small max.message.bytes=3\n")
    client = Client(broker, "alice")
    for name in ("small", "nowhere"):
        (answer,) = await client.say(f"WRITE {name} 5\nhello\n")
        assert answer.startswith(f"ERR NOT_AUTHORIZED User:alice may not write topic:{name}")


async def test_lists_show_only_what_may_be_described(broker: AdminSession) -> None:
    """Lists omit topics and groups that the client may not describe, and a group's offsets in such topics."""
    root, client = Client(broker, "root"), Client(broker, "alice")
    await root.say("PRODUCE secret x\nCOMMIT billing secret 0\nCOMMIT hidden secret 0\n", 3)
    await broker.allow("allow alice read topic:orders", "allow alice describe group:billing")
    assert await client.say("TOPICS\n", 2) == ["TOPIC orders 1 plain", "END 1"]
    assert await client.say("GROUPS\n", 2) == ["GROUP Empty 0 billing", "END 1"]
    heard = await client.say("GROUP billing\n", 3)
    assert [line.split()[:2] for line in heard] == [["GROUP", "Empty"], ["OFFSET", "orders/0"], ["END", "1"]]


async def test_settings_need_a_right_of_their_own(broker: AdminSession) -> None:
    """DESCRIBE without it shows the partitions alone."""
    client = Client(broker, "alice")
    await broker.allow("allow alice read topic:orders")
    assert not any(line.startswith("SETTING") for line in await client.say("DESCRIBE orders\n", 3))
    await broker.allow("allow alice describe_configs topic:orders")
    assert any(line.startswith("SETTING") for line in await client.say("DESCRIBE orders\n", 8))


async def test_writing_does_not_include_creating(broker: AdminSession) -> None:
    """The first message creates a topic only if the client has the right to create it."""
    client = Client(broker, "alice")
    await broker.allow("allow alice write topic:*")
    (answer,) = await client.say("PRODUCE new x\n")
    assert answer.startswith("ERR NOT_AUTHORIZED User:alice may not create topic:new")
    await broker.allow("allow alice create topic:new")
    assert await client.say("PRODUCE new x\n") == ["OK 0"]


async def test_a_run_of_lines_with_and_without_the_right(broker: AdminSession) -> None:
    """Each line has its own answer, and only lines with the right are stored, in runs and when gathered."""
    client = Client(broker, "alice")
    await broker.allow("allow alice write topic:mine", "allow alice create topic:mine")
    heard = await client.say("PRODUCE mine a\nPRODUCE orders b\nPRODUCE mine c\n", 3)
    assert [line.split()[0] for line in heard] == ["OK", "ERR", "OK"]
    await Client(broker, "root").say("PRODUCE orders gathered\n")
    (answer,) = await client.say("PRODUCE orders x\n")
    assert answer.startswith("ERR NOT_AUTHORIZED")
    heard = await Client(broker, "root").say("CONSUME orders 0 9\n", 3)
    assert [line.split()[-1] for line in heard[:-1]] == ["one", "gathered"]


async def test_a_follow_ends_when_its_right_is_revoked(broker: AdminSession) -> None:
    """A waiting FOLLOW ends at once when the right is revoked, and does not send later messages."""
    client = Client(broker, "alice")
    await broker.allow("allow alice read topic:orders")
    assert (await client.say("FOLLOW orders 0\n"))[0].startswith("MESSAGE")
    await broker.allow("allow alice read topic:other")  # a change that takes nothing away
    await Client(broker, "root").say("PRODUCE orders seen\n")
    assert (await client.hear())[0].endswith("seen")
    await broker.context.security.rules.remove([EVERY_RULE])
    assert (await client.hear())[0].startswith("ERR NOT_AUTHORIZED")
    await Client(broker, "root").say("PRODUCE orders unseen\n")
    assert await client.say("PING\n") == ["PONG"]


async def test_a_follow_ends_when_its_user_is_deleted(broker: AdminSession) -> None:
    """The client gets an error, since its login is no longer valid."""
    client = Client(broker, "carol")
    await broker.allow("allow carol read topic:orders")
    assert (await client.say("FOLLOW orders 0\n"))[0].startswith("MESSAGE")
    await broker.context.security.delete_user("carol")
    assert (await client.hear())[0].startswith("ERR NOT_AUTHENTICATED")


async def test_rules_are_shown_and_changed(broker: AdminSession) -> None:
    """ACLS shows rules in the form that ACL accepts."""
    root = Client(broker, "root")
    added = ["deny User:* write topic:audit.* 10.0.0.7", "allow User:alice read topic:orders"]
    assert await root.say("".join(f"ACL add {rule}\n" for rule in added), 2) == ["OK", "OK"]
    shown = await root.say("ACLS\n", 3)
    assert shown == [f"ACL {added[1]} *", f"ACL {added[0]}", "END 2"]
    assert await root.say(f"ACL remove {shown[0].removeprefix('ACL ')}\n") == ["OK"]
    (answer,) = await root.say(f"ACL remove {added[1]}\n")
    assert answer.startswith("ERR UNKNOWN_ACL")
    for wrong, code in [
        ("ACL add allow alice read topic:o*s", "BAD_ACL"),
        ("ACL set allow alice read topic:o", "UNEXPECTED_ARGUMENT"),
        ("ACL add allow alice read", "MISSING_ARGUMENT"),
    ]:
        assert (await root.say(f"{wrong}\n"))[0].startswith(f"ERR {code} ")


async def test_a_client_without_a_login_has_no_rights(broker: AdminSession) -> None:
    """Rules for all users do not apply to it."""
    await broker.allow("allow User:* all topic:*")
    client = Client(broker, "x")
    client.connection._session = broker.context.security.session("text", "10.0.0.7")
    for line in ("CONSUME orders 0\n", "PRODUCE orders x\n", "TOPICS\n"):
        heard = await client.say(line)
        assert heard[0].startswith("ERR") or heard == ["END 0"]
