"""The setting `initial_root_password`."""

import httpx2
import pytest
from tests.integration.broker import BrokerProcess

from logmq.client import Client
from logmq.config import load_config
from logmq.errors import InvalidConfig

VARIABLE = "LOGMQ_INITIAL_ROOT_PASSWORD"


def test_it_is_hidden_and_does_not_bring_a_deleted_root_back(tmp_path):
    def start() -> BrokerProcess:
        return BrokerProcess(tmp_path, "--authentication=required", variables={VARIABLE: "first-secret"})

    with start() as broker:
        settings = httpx2.get(
            f"http://127.0.0.1:{broker.port}/broker/settings", auth=("root", "first-secret"), timeout=60
        )
        assert VARIABLE in settings.text
        with Client(f"logmq://root:first-secret@127.0.0.1:{broker.port}") as root:
            root.add_user("ada", "second-secret", superuser=True)
        with Client(f"logmq://ada:second-secret@127.0.0.1:{broker.port}") as ada:
            ada.drop_user("root")
    assert "first-secret" not in settings.text + broker.output.text

    with start() as broker, Client(f"logmq://ada:second-secret@127.0.0.1:{broker.port}") as ada:
        assert [user.name for user in ada.users()] == ["ada"]


def test_a_short_password_is_refused_but_not_shown():
    with pytest.raises(InvalidConfig, match="this value is not allowed; expected at least 8"):
        load_config({}, {VARIABLE: "short"})
