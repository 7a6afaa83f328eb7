"""A broker whose database has its socket in a directory with colons, as Cloud SQL's is."""

from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import quote

import pytest
from tests.integration.cluster.on_postgresql import brokers_on, url_of
from tests.support import postgresql_fixtures

import logmq
from logmq.storage.cluster.services.own_address import own_address

postgresql_directory = postgresql_fixtures.postgresql_directory

CLOUD_SQL = "/cloudsql/project:region:instance"


@pytest.mark.parametrize("place", [f"/app?host={CLOUD_SQL}", f"{quote(CLOUD_SQL, safe='')}/app"])
async def test_the_directory_is_not_taken_for_an_ipv6_address(place):
    assert await own_address(f"postgresql://app@{place}") == "127.0.0.1"


@pytest.mark.needs("postgresql")
def test_a_broker_serves_from_such_a_socket(postgresql_directory, tmp_path):
    with TemporaryDirectory() as short:  # the path of a socket has at most 107 bytes
        (directory := Path(short, "project:region:instance")).symlink_to(postgresql_directory)
        with brokers_on(url_of(str(directory)), tmp_path, count=1) as brokers, logmq.Client(brokers.servers) as mq:
            assert mq.topic("t").send(b"x").offset == 0
