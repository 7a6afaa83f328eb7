"""The address of a cluster on PostgreSQL, and the defaults that follow from it."""

import traceback

import pytest

from logmq.config import SETTINGS, load_config
from logmq.errors import InvalidConfig, StartupError
from logmq.protocols.http.handlers.broker import _setting_line
from logmq.storage.cluster.services.connecting import connect_kv
from logmq.storage.cluster.services.postgresql.address import PostgresAddress


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("postgres://user:hunter2@db:1/app?sslmode=require", "postgresql://db:1/app"),
        ("postgresql+psycopg://user:hunter2@db:1/app", "postgresql://db:1/app"),
        ("postgresql://db:1/app?password=hunter2&schema=Shop-1", "postgresql://db:1/app?schema=Shop-1"),
        ("postgresql://user@a:1,[::1]:2/app?sslpassword=x@hunter2", "postgresql://a:1,[::1]:2/app"),
    ],
)
def test_an_address_is_shown_without_its_password(url, shown):
    """In messages, and in the list of settings."""
    address = PostgresAddress.parse(url)
    setting = _setting_line("cluster", SETTINGS["cluster"], load_config({"cluster": url}, {}))
    assert address.shown == shown
    assert load_config({"cluster": url}, {}).is_on_postgresql
    assert "hunter2" not in repr(address) + setting.value


@pytest.mark.parametrize("password", [f"hunter2{character}hunter2" for character in "@/?% "] + ["1/hunter2"])
def test_a_password_that_breaks_the_address_is_not_quoted(password):
    """libpq would take a part of it for the host or the database, and name that in its error."""
    with pytest.raises((StartupError, InvalidConfig)) as raised:
        PostgresAddress.parse(load_config({"cluster": f"postgresql://user:{password}@db/app"}, {}).cluster)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(("query", "cause"), [("shema=a", "unknown parameter: shema"), ("schema=a%22", "1 to 63")])
def test_a_wrong_parameter_is_explained(query, cause):
    """A misspelt schema must not lead into another cluster."""
    with pytest.raises(StartupError, match=cause):
        PostgresAddress.parse(f"postgresql://db/app?{query}")


@pytest.mark.parametrize(
    ("flags", "linger_ms"), [({}, 0), ({"objects": "s3://b"}, 20), ({"cluster_linger_ms": 20}, 20)]
)
def test_only_a_bucket_needs_a_linger(flags, linger_ms):
    """A linger that the user has chosen stays."""
    assert load_config({"cluster": "postgresql://db/app", **flags}, {}).cluster_linger_ms == linger_ms


async def test_libpqs_other_form_is_answered_with_the_url():
    """By brokers and by commands, without the password."""
    text = "host=/nowhere password=hunter2"
    with pytest.raises(InvalidConfig, match="postgresql://user@host") as by_broker:
        load_config({"cluster": text}, {})
    with pytest.raises(StartupError, match="postgresql://user@host") as by_command:
        await connect_kv(text)
    assert "hunter2" not in f"{by_broker.value} {by_command.value}"
