"""Lists the users with SCRAM credentials, in a child process: librdkafka crashes if the broker refuses that request."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping

from confluent_kafka import admin

from logmq.errors import MigrationRefused

_TIMEOUT_S = 10.0


def list_users(properties: Mapping[str, object]) -> list[str]:
    """The users of the cluster that a client with these properties reaches. Blocks. Raises: MigrationRefused."""
    command = [sys.executable, "-P", "-m", __name__]
    done = subprocess.run(command, input=json.dumps(properties).encode(), capture_output=True, check=False)
    if done.returncode:
        raise MigrationRefused("Kafka does not list them")
    return sorted(json.loads(done.stdout))


def _print_users() -> None:
    client = admin.AdminClient(json.load(sys.stdin))
    json.dump(list(client.describe_user_scram_credentials(request_timeout=_TIMEOUT_S).result()), sys.stdout)


if __name__ == "__main__":
    _print_users()
