"""Mistakes in the environment variables for an object store that its client does not report.

It accepts any text, and panics at the first request if it cannot make a URL or a header of it.
"""

import re
from collections.abc import Mapping
from urllib.parse import urlsplit

from logmq.errors import StartupError

_S3_SCHEMES = ("s3", "s3a")
_AZURE_SCHEMES = ("az", "adl", "azure", "abfs", "abfss")
_S3_HEADERS = ("AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN")
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_NOT_IN_URL = re.compile(r'[\s"<>]')
_REGION = re.compile(r"[\w.-]+", re.ASCII)


def check_variables(url: str, environment: Mapping[str, str]) -> None:
    """Check the variables that the client will use for the store at `url`. Raises: StartupError."""
    scheme = urlsplit(url).scheme
    if scheme in _S3_SCHEMES:
        _check_s3(environment)
    elif scheme in _AZURE_SCHEMES and (name := _last_of(environment, "AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT")):
        _check_endpoint(name, environment[name])


def _check_s3(environment: Mapping[str, str]) -> None:
    endpoint = _last_of(environment, "AWS_ENDPOINT_URL_S3") or _last_of(environment, "AWS_ENDPOINT", "AWS_ENDPOINT_URL")
    region = _last_of(environment, "AWS_REGION") or _last_of(environment, "AWS_DEFAULT_REGION")
    if endpoint:
        _check_endpoint(endpoint, environment[endpoint])
    elif region and not _REGION.fullmatch(environment[region]):  # it becomes part of the host name
        raise StartupError(f"{region} is {environment[region]!r}, which is not a region such as us-east-1")

    if "AWS_SKIP_SIGNATURE" in environment:
        return
    for name in (*_S3_HEADERS, region):
        if _CONTROL_CHARACTER.search(environment.get(name, "")):
            raise StartupError(f"{name} contains a line break or another control character: remove it")


def _last_of(environment: Mapping[str, str], *names: str) -> str:
    """Which of these synonyms the client uses; empty if none is set."""
    return next((name for name in reversed(list(environment)) if name in names), "")


def _check_endpoint(name: str, endpoint: str) -> None:
    if not endpoint:
        raise StartupError(f"{name} is empty: unset it, or set it to a URL such as https://storage.example.com")
    if _NOT_IN_URL.search(endpoint):
        raise StartupError(f"{name} is {endpoint!r}: remove the spaces, line breaks or quotes from it")
    if not endpoint.lower().startswith(("http://", "https://")):
        address = endpoint.rpartition("://")[2]
        raise StartupError(f"{name} must begin with https:// or http://, as in https://{address}")
    if not _has_valid_address(endpoint):
        raise StartupError(f"{name} is {endpoint!r}, which has no valid host and port")


def _has_valid_address(endpoint: str) -> bool:
    try:
        parts = urlsplit(endpoint)
        return bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
