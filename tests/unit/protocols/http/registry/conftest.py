"""A client of the schema registry."""

from collections.abc import Iterator

import pytest
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.registry.stage import Api, without_worker_processes


@pytest.fixture
def api(http: HttpStage) -> Iterator[Api]:
    with without_worker_processes():
        yield Api(http.client)
