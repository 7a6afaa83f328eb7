"""Files of client properties, as people have them."""

from pathlib import Path

import pytest

from logmq.broker.migration.from_kafka.properties import read_properties
from logmq.errors import InvalidConfig

PLAIN = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"
PEM = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def read(directory: Path, text: str, encoding: str = "utf-8") -> dict[str, str]:
    (directory / "client.properties").write_bytes(text.encode(encoding))
    return read_properties(directory / "client.properties").used


@pytest.mark.parametrize("encoding", ["utf-16", "latin-1"])
def test_a_file_in_another_encoding_is_refused(tmp_path: Path, encoding: str) -> None:
    with pytest.raises(InvalidConfig, match=r"line 1 is not UTF-8 .*; save it as UTF-8"):
        read(tmp_path, "sasl.username=zoë", encoding)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_librdkafkas_values_are_literal_and_those_of_the_copy_stay(tmp_path: Path, encoding: str) -> None:
    text = "sasl.username = zoë\r\n# comment\r\n\r\nsasl.password=a\\n=b#\\\r\nisolation.level=read_uncommitted\r\n"
    assert read(tmp_path, text, encoding) == {"sasl.username": "zoë", "sasl.password": "a\\n=b#\\"}


@pytest.mark.parametrize(
    ("options", "password"),
    [
        ('username="ada" password="a b;c";', "a b;c"),
        ("username='ada' password='username=\"x\"';", 'username="x"'),
        ('\\\n   password = "\\u00e9\\\\"\\\\\\\\" \\\n username=ada;', 'é"\\'),
    ],
)
def test_a_jaas_line_becomes_a_login(tmp_path: Path, options: str, password: str) -> None:
    found = read(tmp_path, f"{PLAIN} {options}\nssl.protocol: TLSv1.3\nssl.endpoint.identification.algorithm=")
    assert found == {"sasl.username": "ada", "sasl.password": password, "ssl.endpoint.identification.algorithm": "none"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            'sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required password="hunter2";',
            "Kerberos|SCRAM",
        ),
        ('sasl.jaas.config=org.example.OwnLoginModule required password="hunter2";', "PLAIN and SCRAM"),
        ("sasl.mechanism=AWS_MSK_IAM", "MSK's IAM: give the command a listener with SCRAM"),
        ("sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;", "MSK's IAM"),
        (f'{PLAIN} password="hunter2";', "needs username"),
        ('acks=all\n"hunter2";', "line 2"),
        ("acks=all\nsecurity.protocol=SASL_PLAINTEXT sasl.password=hunter2", "line 2"),
        ("sasl.mechanism=PLAIN\nsasl.passwordhunter2\nsasl.username=ada", "line 2"),
        ("security.protocol=SASL_PLAINTEXT hunter2", "line 1"),
        ("sasl.mechanism=PLAIN sasl.password=hunter2", "line 1"),
        ("ssl.truststore.location=ca.pem ssl.truststore.password=hunter2", "line 1"),
    ],
)
def test_errors_do_not_show_passwords(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(InvalidConfig, match=message) as error:
        read(tmp_path, text)
    assert "hunter2" not in str(error.value)


def test_whatever_librdkafka_knows_is_passed_on_and_the_rest_is_reported(tmp_path: Path) -> None:
    used = {"https.ca.location": "probe", "socket.keepalive.enable": "true", "connections.max.idle.ms": "180000"}
    lines = ["group.id=billing", "hunter2.x", "debug=all", "plugin.library.paths=x", *map("=".join, used.items())]
    (tmp_path / "file").write_text("\n".join(lines))
    assert read_properties(tmp_path / "file") == (used, ["group.id", "line 2", "line 3", "line 4"])


def test_pem_and_pkcs12_stores_are_used_and_jks_stores_get_advice(tmp_path: Path) -> None:
    pem, p12, jks = tmp_path / "a.pem", tmp_path / "a.p12", tmp_path / "a.jks"
    pem.write_bytes(PEM)
    p12.write_bytes(b"\x30\x82")
    jks.write_bytes(b"\xfe\xed\xfe\xed")

    both = read(tmp_path, f"ssl.truststore.location={pem}\nssl.keystore.location={pem}\nssl.keystore.type=PEM")
    assert both == dict.fromkeys(["ssl.ca.location", "ssl.key.location", "ssl.certificate.location"], str(pem))
    assert read(tmp_path, f"ssl.keystore.location={p12}") == {"ssl.keystore.location": str(p12)}
    inline = "ssl.truststore.certificates=-----BEGIN CERTIFICATE----- \\\n AAAA \\\n -----END CERTIFICATE-----"
    assert read(tmp_path, inline) == {"ssl.ca.pem": PEM.decode()}
    with pytest.raises(InvalidConfig, match="keytool -list -rfc"):
        read(tmp_path, f"ssl.truststore.location={jks}")
    with pytest.raises(InvalidConfig, match="keytool -importkeystore"):
        read(tmp_path, f"ssl.keystore.location={jks}")


OAUTH = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n"
JAVA_OAUTH = "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"


@pytest.mark.parametrize("more", ["", JAVA_OAUTH])
def test_oauthbearer_without_a_source_of_tokens_names_the_missing_properties(tmp_path: Path, more: str) -> None:
    with pytest.raises(InvalidConfig, match=r"add sasl.oauthbearer.method=oidc, \S+endpoint.url, \S+client.secret to"):
        read(tmp_path, f"{OAUTH}sasl.oauthbearer.client.id=copy\n{more}")


@pytest.mark.parametrize("source", ["sasl.oauthbearer.method=oidc", "enable.sasl.oauthbearer.unsecure.jwt=true"])
def test_oauthbearer_with_a_source_of_tokens_is_passed_on(tmp_path: Path, source: str) -> None:
    assert len(read(tmp_path, OAUTH + source)) == 3
