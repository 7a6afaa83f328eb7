"""The options of `logmq migrate from-kafka`, logins at the source, and a cluster as the target."""

from pathlib import Path

import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.move import Move
from tests.integration.kafka.secured import PASSWORD, USER, secured
from tests.support.ports import refusing_address

from logmq.records import batches
from logmq.records.batches import Compression

pytestmark = pytest.mark.slow


def from_kafka(address: str, *more: str) -> tuple[int, str]:
    return logmq("migrate", "from-kafka", f"--from={address}", *more)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--force"], "--force needs --finish"),
        (["--data-dir=x", "--cluster=etcd://127.0.0.1:1/x"], "not both"),
        (["--objects=file:///x"], "--objects needs --cluster"),
        (["--from=ada:secret@127.0.0.1:1"], "--properties"),
    ],
)
def test_wrong_options_are_refused(arguments: list[str], message: str) -> None:
    code, output = from_kafka(refusing_address(), *arguments)
    assert (code, message in output, "secret" in output) == (2, True, False), output


def test_an_absent_source_leaves_no_directory(tmp_path: Path) -> None:
    code, output = from_kafka(refusing_address(), f"--data-dir={tmp_path / 'copy'}")
    assert (code, "Connection refused" in output) == (3, True), output
    assert not (tmp_path / "copy").exists()


def test_a_source_can_be_copied_with_javas_file(tmp_path: Path) -> None:
    """The report names users and ACLs, and no output has the password."""

    def look(password: str) -> tuple[int, str]:
        (tmp_path / "client.properties").write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n"
            f'    username="{USER}" password="{password}";\n'
            f"ssl.truststore.type=PEM\nssl.truststore.location={tmp_path / 'authority.pem'}\nacks=all\n"
        )
        files = f"--properties={tmp_path / 'client.properties'}", f"--data-dir={tmp_path / 'copy'}"
        return from_kafka(f"127.0.0.1:{broker.port}", *files)

    with secured(tmp_path) as broker:
        assert broker.ask(b"PRODUCE orders apples") == [b"OK 0"]
        code, output = look(PASSWORD)
        assert code == 0, output
        assert f"users with SCRAM credentials: {USER}" in output
        assert PASSWORD not in output

        code, output = look("wrong horse")
        assert (code, "cannot log in to Kafka" in output, "horse" in output) == (1, True, False), output


def test_the_rights_that_the_guide_names_are_enough(tmp_path: Path) -> None:
    """The report says what this user may not list."""
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.password": PASSWORD}
    rights = [
        (ResourceType.TOPIC, "orders", AclOperation.READ),
        (ResourceType.TOPIC, "orders", AclOperation.DESCRIBE_CONFIGS),
        (ResourceType.GROUP, "billing", AclOperation.DESCRIBE),
    ]
    with secured(tmp_path) as broker:
        source = Cluster(broker.port, {**login, "sasl.username": USER})
        source.create("orders")
        source.send_numbers("orders", range(10))
        source.commit("billing", "orders", {0: 4})
        credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        user = UserScramCredentialUpsertion("ada", credential, PASSWORD.encode())
        source.admin.alter_user_scram_credentials([user])["ada"].result()
        rules = [
            AclBinding(kind, name, ResourcePatternType.LITERAL, "User:ada", "*", operation, AclPermissionType.ALLOW)
            for kind, name, operation in rights
        ]
        for future in source.admin.create_acls(rules).values():
            future.result()

        def run(user: str, *more: str) -> str:
            lines = [f"{name}={value}" for name, value in {**login, "sasl.username": user}.items()]
            (tmp_path / "client.properties").write_text("\n".join(lines))
            files = f"--properties={tmp_path / 'client.properties'}", f"--data-dir={tmp_path / 'copy'}"
            code, output = from_kafka(source.address, *files, *more)
            assert code == 0, output
            return output

        assert "ACL: ALLOW User:ada from * to READ TOPIC orders (LITERAL)" in run(USER, "--dry-run")
        assert "ACLs, which cannot be listed" in run("ada", "--finish", "--force")
    with BrokerProcess(tmp_path / "copy") as copy:
        assert Cluster(copy.port).next_value("billing", "orders") == (4, b"4")


def test_groups_and_the_codec_can_be_chosen(broker: BrokerProcess, name: str, tmp_path: Path) -> None:
    source = Cluster(broker.port)
    source.create(name)
    source.send_numbers(name, range(1000))
    for group in ("billing-1", "billing-2", "search"):
        source.commit(group, name, {0: 5})
    move = Move(source, name, tmp_path / "copy")

    assert "no group that matches 'biling'" in move.command("--group=biling")[1]
    choices = "--group=billing-*", "--exclude-group=billing-2", "--compression=gzip"
    code, output = move.command("--finish", "--force", *choices)

    assert code == 0, output
    assert "groups that were not chosen: billing-2, search" in output
    (log,) = move.data_dir.glob(f"{name}*.log")
    stored = {(header.compression, header.producer_id) for _, header in batches.headers(log.read_bytes())}
    assert stored == {(Compression.GZIP, batches.NO_PRODUCER)}
    with move.copy() as copy:
        assert [bool(copy.commits(group)) for group in ("billing-1", "billing-2", "search")] == [True, False, False]


def test_a_copy_is_continued_only_from_its_own_source(broker: BrokerProcess, name: str, tmp_path: Path) -> None:
    Cluster(broker.port).create(name)
    assert Move(Cluster(broker.port), name, tmp_path / "copy").command()[0] == 0
    with BrokerProcess(tmp_path / "other") as other:
        Cluster(other.port).create(name)
        code, output = Move(Cluster(other.port), name, tmp_path / "copy").command()
    assert (code, "another source" in output) == (1, True), output
