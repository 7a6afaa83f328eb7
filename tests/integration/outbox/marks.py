"""Marks that choose the databases of a test. Without one, a test that takes `database_url` runs on all three."""

import pytest

on_sqlite = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)

_SERVERS_BEFORE_RELEASE = [
    pytest.param(name, marks=[pytest.mark.needs(name), pytest.mark.release]) for name in ("postgresql", "mariadb")
]
on_any_database = pytest.mark.parametrize("database_url", ["sqlite", *_SERVERS_BEFORE_RELEASE], indirect=True)
"""For a test whose SQL other tests run on each database. CI runs it on SQLite, and a release also on the servers."""
