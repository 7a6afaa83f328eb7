"""A relay replaces a database connection that a proxy has forgotten."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.integration.outbox.shop import Shop, new_shop
from tests.support.waiting import until

import logmq

DRIVERS = {"psycopg": "postgresql", "psycopg2": "postgresql", "asyncpg": "postgresql", "pymysql": "mariadb"}


@pytest.mark.parametrize("driver", [pytest.param(one, marks=pytest.mark.needs(DRIVERS[one])) for one in DRIVERS])
def test_the_relay_goes_on(logmq_own_broker, new_database, driver, caplog):
    url = sa.make_url(new_database(DRIVERS[driver]))
    web = new_shop(logmq_own_broker, sa.create_engine(url, poolclass=sa.NullPool))
    path = url.query.get("unix_socket") or f"{url.query['host']}/.s.PGSQL.5432"
    stop = threading.Event()

    with TcpProxy(path) as proxy, logmq.Client(logmq_own_broker.address) as mq, ThreadPoolExecutor() as pool:
        proxied = sa.make_url(f"{url.get_backend_name()}+{driver}://{url.username}@{proxy.address}/{url.database}")
        create = create_async_engine if proxied.get_dialect().is_async else sa.create_engine
        worker = Shop(mq, create(proxied, poolclass=sa.NullPool))
        pool.submit(mq.work, stop=stop)
        try:
            web.order(1)
            until(lambda: worker.shipped == [1] and web.row_count() == 0)
            proxy.forget()
            web.order(2)
            until(lambda: worker.shipped == [1, 2])
        finally:
            stop.set()
    assert "replacing the outbox's database connection" in caplog.text
