"""The ways in which a client can log in."""

from enum import StrEnum


class Method(StrEnum):
    """How a client logged in."""

    CERTIFICATE = "certificate"
    PASSWORD = "password"
    SCRAM = "scram"
    TOKEN = "token"
    COOKIE = "cookie"
