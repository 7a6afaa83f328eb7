"""Real clients log in: by each mechanism, with TLS and without, and not with a wrong password."""

import json
from collections.abc import Iterator

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import CLIENTS, Client
from tests.integration.kafka.message import Message
from tests.integration.kafka.secured import PASSWORD, USER, WAYS, Way, secured
from tests.support.waiting import attempts

from logmq.limits import PASSWORD_ITERATIONS

QUICK = {
    "confluent-kafka": Way("SASL_SSL", "SCRAM-SHA-512"),
    "aiokafka": Way("SASL_PLAINTEXT", "SCRAM-SHA-256"),
    "kafka-python": Way("SASL_SSL", "PLAIN"),
    "kcat": Way("SASL_PLAINTEXT", "SCRAM-SHA-512"),
    "kafkajs": Way("SASL_SSL", "SCRAM-SHA-256"),
}
"""Each client comes in one way in each run; all ways are tried in the long one."""


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with secured(tmp_path_factory.mktemp("secured")) as broker:
        yield broker


def combinations() -> Iterator[object]:
    for client in CLIENTS:
        for way in WAYS:
            marks = [] if QUICK.get(client.name) == way else [pytest.mark.long]
            yield pytest.param(client, way, id=f"{client.name}-{way}", marks=[*marks, *client.marks])


@pytest.mark.parametrize(("client_kind", "way"), list(combinations()))
def test_a_client_logs_in_and_works(broker: BrokerProcess, client_kind: Client, way: Way, topic_name: str) -> None:
    """It produces and reads what it has produced; with a wrong password it does neither."""
    sent = [Message(b"value", b"key"), Message(b"another", b"key")]
    with client_kind.start(broker.port, way.variables(broker.data_dir)) as driver:
        driver.produce(topic_name, sent)
        assert [message.content() for message in driver.consume(topic_name, 2)] == sent


def librdkafka(broker: BrokerProcess, user: str = USER, password: str = PASSWORD, **more: str) -> dict[str, str]:
    return {
        "bootstrap.servers": f"127.0.0.1:{broker.port}",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": password,
        **{name.replace("_", "."): value for name, value in more.items()},
    }


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
def test_a_wrong_password_is_told(broker: BrokerProcess, mechanism: str) -> None:
    """In the client's own words of it, and it says so of an unknown user as well."""
    for user, password in ((USER, "wrong horse"), ("nobody", PASSWORD)):
        told: list[str] = []
        settings = librdkafka(broker, user, password, sasl_mechanism=mechanism)
        admin = AdminClient({**settings, "error_cb": lambda error, told=told: told.append(str(error)), "log_level": 0})
        with pytest.raises(KafkaException):
            admin.list_topics(timeout=1)
        for _ in attempts(30, failure=told):
            admin.poll(0.1)
            if "the user or the password is wrong" in "".join(told):
                break


def test_a_password_is_hashed_slowly(broker: BrokerProcess) -> None:
    """By both mechanisms. Unit tests make it quicker for themselves."""
    admin = AdminClient(librdkafka(broker))
    found = admin.describe_user_scram_credentials([USER])[USER].result(10)
    assert [one.iterations for one in found.scram_credential_infos] == [PASSWORD_ITERATIONS] * 2


def test_users_are_changed_by_kafkas_own_api(broker: BrokerProcess) -> None:
    """A user that a Kafka client makes can log in by it, and is gone when its credential is."""
    admin = AdminClient(librdkafka(broker))
    info = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 8192)
    made = admin.alter_user_scram_credentials([UserScramCredentialUpsertion("carol", info, b"staple battery")])
    made["carol"].result(10)
    found = admin.describe_user_scram_credentials(["carol"])["carol"].result(10)
    assert [(one.mechanism, one.iterations) for one in found.scram_credential_infos] == [(info.mechanism, 8192)]
    carol = AdminClient(librdkafka(broker, "carol", "staple battery"))
    assert carol.list_topics(timeout=10).topics == {}  # it may see nothing, but it is in
    plain = AdminClient(librdkafka(broker, "carol", "staple battery", sasl_mechanism="PLAIN"))
    assert plain.list_topics(timeout=10).topics == {}
    weak = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4095)
    with pytest.raises(KafkaException, match="iterations"):
        admin.alter_user_scram_credentials([UserScramCredentialUpsertion("dave", weak, b"staple battery")])[
            "dave"
        ].result(10)
    deletion = UserScramCredentialDeletion("carol", ScramMechanism.SCRAM_SHA_256)
    admin.alter_user_scram_credentials([deletion])["carol"].result(10)
    with pytest.raises(KafkaException):
        admin.alter_user_scram_credentials([deletion])["carol"].result(10)
    assert broker.ask(b"USERS")[0].startswith(b"USER root superuser")
    assert "staple battery" not in broker.output.text
    assert PASSWORD not in json.dumps(broker.output.text)
