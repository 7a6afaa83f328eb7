"""Passwords that Kafka clients have salted themselves."""

import hashlib
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import admin_session

PASSWORD = "correct horse"


@pytest.mark.parametrize(
    ("salt", "code"), [(b"salt", ErrorCode.none), (b"", ErrorCode.unacceptable_credential)], ids=repr
)
async def test_any_salt_will_do(tmp_path: Path, salt: bytes, code: ErrorCode) -> None:
    """Kafka's clients choose 20 bytes or so, others fewer; only without one nobody could log in."""
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), salt, 4096)
    user: dict[str, Any] = {"name": "bob", "mechanism": 1, "iterations": 4096, "salt": salt, "salted_password": salted}
    async with admin_session(tmp_path) as client:
        response = await client.ask("alter_user_scram_credentials", deletions=(), upsertions=(user,))
        assert response.results[0].error_code is code
        bob = client.context.security.users.get("bob")
        assert (bob is not None) == (code is ErrorCode.none)
        assert bob is None or (bob.password is not None and bob.password.find_match(PASSWORD))
