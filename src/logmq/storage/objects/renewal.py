"""Renews the temporary S3 credentials that an agent on this machine issues: that of ECS, EKS Pod Identity or EC2.

The client can do that too, but from five minutes before they expire it fails every request until the agent has
answered. Here the credentials are renewed in the background, and used for as long as they are valid.

https://docs.aws.amazon.com/sdkref/latest/guide/feature-container-credentials.html
https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/instance-metadata-security-credentials.html
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial
from http.client import HTTPException
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import msgspec

from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import Clock

if TYPE_CHECKING:
    from obstore.store import S3Credential

_log = logger(__name__)

_ECS_AGENT = "http://169.254.170.2"
_EC2_AGENT = "http://169.254.169.254"
_LEFT_TO_THE_CLIENT = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SKIP_SIGNATURE", "AWS_IMDSV1_FALLBACK")
_TIMEOUT_S = 5.0
_RENEWAL_INTERVAL_S = 1.0
_EXPIRY_MARGIN_S = 5.0
"""A request must arrive before its credentials expire."""


class Issued(msgspec.Struct, frozen=True, rename="pascal"):
    """An agent's answer."""

    access_key_id: str
    secret_access_key: str
    token: str
    expiration: datetime


type Fetch = Callable[[], bytes]


def agent_of(environment: Mapping[str, str]) -> Fetch | None:
    """The request to the agent that the client would ask; None if its credentials have another source."""
    has_web_identity = "AWS_WEB_IDENTITY_TOKEN_FILE" in environment and "AWS_ROLE_ARN" in environment
    if has_web_identity or any(name in environment for name in _LEFT_TO_THE_CLIENT):
        return None
    if path := environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"):
        return partial(_send, _ECS_AGENT + path, {})

    url = environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")
    token_file = environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
    if url and token_file:
        return partial(_ask_pod_agent, url, Path(token_file))
    return partial(_ask_instance_metadata, environment.get("AWS_METADATA_ENDPOINT") or _EC2_AGENT)


def _ask_pod_agent(url: str, token_file: Path) -> bytes:
    return _send(url, {"Authorization": token_file.read_text().strip()})  # the token is rotated, so it is not cached


def _ask_instance_metadata(endpoint: str) -> bytes:
    token = _send(f"{endpoint}/latest/api/token", {"X-aws-ec2-metadata-token-ttl-seconds": "60"}, "PUT")
    headers = {"X-aws-ec2-metadata-token": token.decode()}
    roles = f"{endpoint}/latest/meta-data/iam/security-credentials/"
    return _send(roles + _send(roles, headers).decode().strip(), headers)


def _send(url: str, headers: dict[str, str], method: str = "GET") -> bytes:
    without_proxies = build_opener(ProxyHandler({}))
    try:
        with without_proxies.open(Request(url, headers=headers, method=method), timeout=_TIMEOUT_S) as response:
            return bytes(response.read())
    except HTTPError as refusal:
        refusal.close()  # it holds the connection
        raise


class RenewedCredentials:
    """A credential provider, which the client calls on its own threads, and only if they expire within five minutes."""

    def __init__(self, fetch: Fetch, clock: Clock) -> None:
        self._fetch = fetch
        self._clock = clock
        self._issued: Issued | None = None
        self._renewal_due_s = -inf
        self._has_warned = False

    def __call__(self) -> S3Credential:
        """The newest credentials. It waits for the agent only if none are valid. Raises: OSError."""
        issued = self._issued
        if issued is None or issued.expiration.timestamp() - _EXPIRY_MARGIN_S <= self._clock.now_ms() / 1000:
            issued = self._renew()
        elif self._clock.monotonic() >= self._renewal_due_s:
            self._renewal_due_s = inf
            threading.Thread(target=self._renew_early, name="logmq-credentials", daemon=True).start()

        return {
            "access_key_id": issued.access_key_id,
            "secret_access_key": issued.secret_access_key,
            "token": issued.token,
            "expires_at": issued.expiration,
        }

    def _renew(self) -> Issued:
        try:
            self._issued = msgspec.json.decode(self._fetch(), type=Issued)
        except (OSError, HTTPException, ValueError) as error:
            raise OSError(
                f"the agent that issues credentials cannot be used ({error}): check it and this machine's role, or set"
                " AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            ) from None
        self._has_warned = False
        return self._issued

    def _renew_early(self) -> None:
        try:
            self._renew()
        except OSError as error:
            if not self._has_warned:
                _log.warning("cannot renew the credentials; using them until they expire", extra={"reason": str(error)})
            self._has_warned = True
        finally:
            self._renewal_due_s = self._clock.monotonic() + _RENEWAL_INTERVAL_S
