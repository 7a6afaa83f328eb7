"""Superusers and access rules never look as if they protected a broker that lets everybody in."""

from pathlib import Path

import httpx2
import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ScramMechanism, UserScramCredentialDeletion
from tests.integration.broker import logmq
from tests.integration.python.programs import add_root

from logmq.client import Client, ServerError
from logmq.errors import InvalidConfig
from logmq.testing import Broker
from logmq.wire.acl import parse_rule

BOTH_VALUES = r"--authentication required .* --authentication off"
RULE = {
    "permission": "allow",
    "principal": "User:ada",
    "operation": "read",
    "resource_type": "topic",
    "resource_name": "t",
}
PASSWORD = "correct horse"


def post_rule(broker: Broker) -> httpx2.Response:
    return httpx2.post(f"http://{broker.address}/acls", json={"rules": [RULE]}, trust_env=False, verify=False)


def test_superusers_need_a_choice(tmp_path: Path) -> None:
    with pytest.raises(InvalidConfig, match=BOTH_VALUES):
        Broker(tmp_path, superusers="CN=admin").start()
    Broker(tmp_path, superusers="CN=admin", authentication="off").start().close()


def test_a_rule_is_refused_until_the_operator_has_chosen(tmp_path: Path) -> None:
    """So no visitor can store a rule that prevents the next start."""
    with Broker(tmp_path) as broker:
        code, output = logmq("acl", "add", "ada", "read", "topic:t", f"--server={broker.address}")
        assert (code, "would have no effect" in output, "added" in output) == (1, True, False)
        answer = post_rule(broker)
        assert (answer.status_code, answer.json()["code"]) == (409, "NOT_ENFORCED")
    Broker(tmp_path).start().close()


def test_rules_can_be_prepared_and_then_need_a_choice(tmp_path: Path) -> None:
    with Broker(tmp_path, authentication="off") as broker:
        code, output = logmq("acl", "add", "ada", "write", "topic:t", f"--server={broker.address}")
        assert (code, "has no effect until" in output, "added" in output) == (0, True, False)
        assert post_rule(broker).json()["enforced"] is False

    with pytest.raises(InvalidConfig, match=f"there are access rules.*{BOTH_VALUES}"):
        Broker(tmp_path).start()

    with (
        Broker(tmp_path, authentication="required", initial_root_password=PASSWORD) as broker,
        Client(f"logmq://root:correct%20horse@{broker.address}") as root,
    ):
        assert len(root.acls()) == 2
        assert root.add_acl(parse_rule("allow ada read group:g"))


def test_no_protocol_deletes_the_last_superuser(tmp_path: Path) -> None:
    """Without a running broker, the command still does."""
    add_root(tmp_path)
    with (
        Broker(tmp_path, authentication="required") as broker,
        Client(f"logmq://root:correct%20horse@{broker.address}") as root,
    ):
        with pytest.raises(ServerError, match="is the last superuser; first add another"):
            root.drop_user("root")

        url = f"http://{broker.address}/users/root"
        answer = httpx2.delete(url, auth=("root", PASSWORD), trust_env=False, verify=False)
        assert (answer.status_code, answer.json()["code"]) == (409, "LAST_SUPERUSER")

        login = {"sasl.mechanism": "PLAIN", "sasl.username": "root", "sasl.password": PASSWORD}
        kafka = AdminClient({"bootstrap.servers": broker.address, "security.protocol": "SASL_PLAINTEXT", **login})

        first, last = (ScramMechanism.SCRAM_SHA_512, ScramMechanism.SCRAM_SHA_256)
        kafka.alter_user_scram_credentials([UserScramCredentialDeletion("root", first)])["root"].result(60)
        with pytest.raises(KafkaException, match="last superuser"):
            kafka.alter_user_scram_credentials([UserScramCredentialDeletion("root", last)])["root"].result(60)
        del kafka
        assert [user.name for user in root.users()] == ["root"]

    assert logmq("user", "delete", "root", "--yes", f"--data-dir={tmp_path}")[0] == 0
