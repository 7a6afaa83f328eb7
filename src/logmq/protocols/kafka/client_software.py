"""The library that a client names in its ApiVersions request (KIP-511)."""

import re
from dataclasses import dataclass

PYTHON_CLIENT_ID = "logmq-python"
"""The client id with which every release of the Python API fetches. It names no library."""

_LIBRDKAFKA = re.compile(r"(?:rdkafka|confluent-kafka-[a-z]+)[- ]v?(\d+)\.")
"""Confluent's wrappers either share librdkafka's version, or append it to their own."""
_TEXT_SIZE_MAX = 200


@dataclass(slots=True)
class ClientSoftware:
    """What is known about the client of one connection."""

    aborts_unbegun_transactions: bool = False
    """Whether an abort that finds no open transaction means one whose first request never arrived.

    librdkafka sends an abort as soon as it has queued AddPartitionsToTxn, and from version 2 on it repeats a commit
    until it knows the outcome. Other clients may abort after a commit whose answer they missed, and must get an error.
    Source: rdkafka_txnmgr.c; https://github.com/confluentinc/librdkafka/issues/4849
    """

    def identify(self, name: str, version: str) -> None:
        """Note what the client says about itself."""
        majors = _LIBRDKAFKA.findall(f"{name} {version}"[:_TEXT_SIZE_MAX])
        self.aborts_unbegun_transactions = bool(majors) and int(majors[-1]) > 1
