"""A file of client properties, in librdkafka's form or in Java's, as the properties that librdkafka needs to connect.

No message of this module contains a value from the file, except for the paths and types of key stores.
"""

import re
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import confluent_kafka as kafka

from logmq.errors import InvalidConfig
from logmq.values.text import NotText, TextDecoder

_CONNECTING = ("security.", "ssl.", "ssl_", "sasl.", "enable.ssl.", "enable.sasl.", "https.", "broker.", "api.version.")
"""How the names of the properties begin in which a mistake stops the command."""
_NOT_USED = (
    *("bootstrap.", "metadata.broker.", "allow.auto.", "topic.", "default.topic."),
    *("group.", "session.", "heartbeat.", "max.poll.", "partition.", "auto.", "enable.auto.", "offset.", "share."),
    *("isolation.", "enable.partition.", "check.crcs", "consume.", "fetch.", "max.partition.", "queued.", "receive."),
    *("message.", "delivery.", "transaction", "enable.idempotence", "enable.gapless."),
    *("log.", "statistics.", "plugin."),
)
"""How the names of the properties begin that the copy depends on, or that would make its clients do something."""
_JAAS = "sasl.jaas.config"
_JAVA_CALLBACK = "sasl.client.callback.handler.class"
_JAVA_ONLY = (
    _JAAS,
    _JAVA_CALLBACK,
    "sasl.login.",
    "security.providers",
    "ssl.enabled.protocols",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.",
)
_PEM_TEXTS = {
    "ssl.truststore.certificates": "ssl.ca.pem",
    "ssl.keystore.certificate.chain": "ssl.certificate.pem",
    "ssl.keystore.key": "ssl.key.pem",
}
_LOGIN_MODULES = ("PlainLoginModule", "ScramLoginModule")
_OIDC = ("sasl.oauthbearer.token.endpoint.url", "sasl.oauthbearer.client.id", "sasl.oauthbearer.client.secret")
_JKS_MAGICS = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")

_PROPERTY = re.compile(r"([\w.-]+)(?:\s*[=:]\s*|\s+|$)(.*)")
_FURTHER_PROPERTY = re.compile(r"(?:sasl|ssl|security)\.[\w.]+\s*[=:]")
_JAAS_OPTION = re.compile(r"""(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))""")
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_ESCAPED = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
_PEM_BLOCK = re.compile(r"(-----BEGIN [^-]+-----)(.*?)(-----END [^-]+-----)", re.DOTALL)


class Properties(NamedTuple):
    """The contents of a file."""

    used: dict[str, str]
    unused: list[str]
    """The names of the other properties, or their lines: an unknown name could be a part of a password."""


def read_properties(path: Path) -> Properties:
    """The properties in a file that the copy can use. Raises: InvalidConfig, OSError."""
    try:
        lines = TextDecoder(translates_line_ends=True).decode(path.read_bytes(), last=True).split("\n")
    except NotText as error:
        raise InvalidConfig(f"cannot read {path}: {error}; save it as {error.wanted}") from None
    is_java = any(line.lstrip().startswith(_JAVA_ONLY) for line in lines)

    found: dict[str, str] = {}
    line_numbers = {}
    for number, line in _logical_lines(lines, is_java=is_java):
        match = _PROPERTY.fullmatch(line)
        if match is None:
            raise InvalidConfig(f"line {number} of {path} is not of the form name=value")
        name, value = match.groups()
        if name.startswith(_CONNECTING) and name != _JAAS and not _is_secret(name) and _FURTHER_PROPERTY.search(value):
            raise InvalidConfig(f"line {number} of {path} has several properties: put each on a line of its own")
        found[name] = _unescaped(value.strip()) if is_java else value.strip()
        line_numbers[name] = number

    _check_mechanism(found)
    used = _translated(found)
    unused = []
    for name, number in line_numbers.items():
        if name not in used:  # it was translated
            continue
        # Asking about a plugin would load it, and names without a dot are those of callbacks and of the log.
        is_usable = ("." in name or name.startswith(_CONNECTING)) and not name.startswith("plugin.")
        is_known = is_usable and _is_accepted(name, used[name])
        if name.startswith(_CONNECTING) and not is_known:
            raise InvalidConfig(
                f"line {number} of {path} has a name or a value that librdkafka does not know: correct or remove it"
            )
        if not is_known or name.startswith(_NOT_USED):
            del used[name]
            unused.append(name if is_known else f"line {number}")
    return Properties(used, unused)


def _check_mechanism(found: Mapping[str, str]) -> None:
    """Refuse the logins that librdkafka cannot perform. Raises: InvalidConfig."""
    mechanism = found.get("sasl.mechanism") or found.get("sasl.mechanisms")
    module = next(iter(found.get(_JAAS, "").split()), "")
    advice = "give the command a listener with SCRAM, PLAIN or client certificates"
    if mechanism == "AWS_MSK_IAM" or module.endswith("IAMLoginModule") or "msk" in found.get(_JAVA_CALLBACK, ""):
        raise InvalidConfig(f"librdkafka cannot log in with MSK's IAM: {advice}")
    is_kerberos = mechanism == "GSSAPI" or module.endswith("Krb5LoginModule")
    if is_kerberos and not _is_accepted("builtin.features", "sasl_gssapi"):
        raise InvalidConfig(f"this build of confluent-kafka cannot log in with Kerberos: {advice}")

    uses_sasl = found.get("security.protocol", "").lower().startswith("sasl")
    if uses_sasl and mechanism == "OAUTHBEARER" and (missing := _missing_for_tokens(found)):
        raise InvalidConfig(f"OAUTHBEARER needs a source of tokens: add {', '.join(missing)} to the properties")


def _missing_for_tokens(found: Mapping[str, str]) -> list[str]:
    """The properties that librdkafka still needs to get tokens by itself, since a file cannot hold a callback."""
    if found.get("enable.sasl.oauthbearer.unsecure.jwt", "").lower() in {"true", "t", "1"}:
        return []
    if found.get("sasl.oauthbearer.method", "").lower() == "oidc":
        return []  # what else is needed depends on the kind of grant, and librdkafka names it
    return ["sasl.oauthbearer.method=oidc", *[name for name in _OIDC if name not in found]]


def _is_accepted(name: str, value: str) -> bool:
    """Whether librdkafka takes a property. Its own error would quote the line, which may contain a password.

    confluent-kafka sets the properties in order. A last property of the wrong type keeps it from starting a client.
    """
    try:
        kafka.Producer({name: value, "error_cb": "not a function"})
    except kafka.KafkaException:
        return False
    except TypeError:
        return True
    raise AssertionError("confluent-kafka refuses a callback that is not callable")


def without_secrets(text: str, properties: Mapping[str, str]) -> str:
    """The text of a client's error, without the values that must never be shown."""
    for name, value in properties.items():
        if value and _is_secret(name):
            text = text.replace(value, "***")
    return text


def _is_secret(name: str) -> bool:
    return any(word in name for word in ("password", "secret", "key.pem", "oauthbearer.config", "passphrase"))


def _logical_lines(lines: list[str], *, is_java: bool) -> Iterator[tuple[int, str]]:
    """Each property with the number of its last line. In Java's files, a backslash at the end continues a line."""
    begun = ""
    for number, indented in enumerate([*lines, ""], 1):
        line = indented.lstrip()
        if not begun and (not line or line.startswith(("#", "!"))):
            continue
        backslash_count = len(line) - len(line.rstrip("\\"))
        if is_java and backslash_count % 2:
            begun += line[:-1]
        else:
            yield number, begun + line
            begun = ""


def _unescaped(text: str) -> str:
    def character(match: re.Match[str]) -> str:
        escaped = match[1]
        return chr(int(escaped[1:], 16)) if len(escaped) > 1 else _ESCAPED.get(escaped, escaped)

    # Java writes a character beyond the basic plane as two escapes.
    return _ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def _translated(found: dict[str, str]) -> dict[str, str]:
    properties = {name: value for name, value in found.items() if not name.startswith(_JAVA_ONLY)}
    if _JAAS in found:
        properties |= _login(found[_JAAS])
    if found.get("ssl.endpoint.identification.algorithm") == "":
        properties["ssl.endpoint.identification.algorithm"] = "none"
    for java_name, name in _PEM_TEXTS.items():
        if java_name in found:
            properties[name] = _pem_lines(found[java_name])

    if truststore := found.get("ssl.truststore.location"):
        _check_truststore(truststore)
        properties["ssl.ca.location"] = truststore
    if keystore := found.get("ssl.keystore.location"):
        _check_keystore(keystore)
        if _is_pem(keystore):
            del properties["ssl.keystore.location"]
            properties |= {"ssl.key.location": keystore, "ssl.certificate.location": keystore}
    return properties


def _login(jaas: str) -> dict[str, str]:
    module = next(iter(jaas.split()), "")
    if not module.endswith(_LOGIN_MODULES):
        raise InvalidConfig(
            f"{_JAAS} can be translated only for PLAIN and SCRAM: replace it by librdkafka's sasl.* properties"
        )
    options = {name: _unescaped("".join(values)) for name, *values in _JAAS_OPTION.findall(jaas)}
    if "username" not in options or "password" not in options:
        raise InvalidConfig(f'{_JAAS} needs username="..." and password="..."')
    return {"sasl.username": options["username"], "sasl.password": options["password"]}


def _pem_lines(text: str) -> str:
    """Restore the line breaks of PEM, which Java does not need."""
    return "".join(
        "\n".join([begin, *re.findall(".{1,64}", "".join(body.split())), end, ""])
        for begin, body, end in _PEM_BLOCK.findall(text)
    )


def _is_pem(path: str) -> bool:
    return b"-----BEGIN " in Path(path).read_bytes()


def _check_truststore(path: str) -> None:
    if not _is_pem(path):
        raise InvalidConfig(
            f"the trust store {path} is not in PEM format. Convert it with: keytool -list -rfc -keystore"
            f" {shlex.quote(path)} > ca.pem; then replace ssl.truststore.location by ssl.ca.location=ca.pem"
        )


def _check_keystore(path: str) -> None:
    if Path(path).read_bytes().startswith(_JKS_MAGICS):
        raise InvalidConfig(
            f"the key store {path} is in JKS format. Convert it with: keytool -importkeystore -srckeystore"
            f" {shlex.quote(path)} -destkeystore client.p12 -deststoretype PKCS12; then set"
            " ssl.keystore.location=client.p12, and its password as ssl.keystore.password"
        )
