"""How a driver logs in, as its variables say (see secured.py), in the words of each library."""

import os
import ssl
from typing import Any


def _given(name: str) -> str:
    """One of the variables. They may be set after the import of this module (quick_processes.py)."""
    return os.environ.get(f"DRIVER_{name}", "")


def librdkafka() -> dict[str, str]:
    """Settings for confluent-kafka and kcat."""
    protocol = _given("SECURITY_PROTOCOL")
    if not protocol:
        return {}
    settings = {"security.protocol": protocol, "sasl.mechanism": _given("SASL_MECHANISM")}
    settings |= {"sasl.username": _given("USER"), "sasl.password": _given("PASSWORD")}
    return settings | ({"ssl.ca.location": _given("CA")} if protocol.endswith("SSL") else {})


def kafka_python() -> dict[str, Any]:
    """Arguments for kafka-python's clients."""
    protocol = _given("SECURITY_PROTOCOL")
    if not protocol:
        return {}
    settings = {"security_protocol": protocol, "sasl_mechanism": _given("SASL_MECHANISM")}
    settings |= {"sasl_plain_username": _given("USER"), "sasl_plain_password": _given("PASSWORD")}
    return settings | ({"ssl_cafile": _given("CA")} if protocol.endswith("SSL") else {})


def aiokafka() -> dict[str, Any]:
    """Arguments for aiokafka's clients."""
    arguments = kafka_python()
    if arguments.pop("ssl_cafile", None):
        arguments["ssl_context"] = ssl.create_default_context(cafile=_given("CA"))
    return arguments
