# A worker runs an asynchronous query of SQL Lab.
source "$(dirname "$0")/start.sh"
set -a
source superset.env
SUPERSET_HOME=$PWD
SUPERSET_CONFIG_PATH=$PWD/superset_config.py
SUPERSET_SECRET_KEY=a-secret-that-is-only-for-this-test
set +a

cat >superset_config.py <<PYTHON
from cachelib import FileSystemCache

RESULTS_BACKEND = FileSystemCache("$PWD/rows")
PREVENT_UNSAFE_DB_CONNECTIONS = WTF_CSRF_ENABLED = TALISMAN_ENABLED = False
PYTHON

superset db upgrade >migrate.log 2>&1
superset fab create-admin --username ada --password secret --firstname A --lastname L --email ada@example.com >admin.log 2>&1
superset init >init.log 2>&1
celery --app superset.tasks.celery_app:app worker --concurrency 1 --loglevel INFO >worker.log 2>&1 &

timeout --signal KILL 300 python - >query.log 2>&1 <<'PYTHON'
import os, time
from superset.app import create_app

client = create_app().test_client()
login = client.post("/api/v1/security/login", json={"username": "ada", "password": "secret", "provider": "db"})
client.environ_base["HTTP_AUTHORIZATION"] = f"Bearer {login.json['access_token']}"
database = {"database_name": "shop", "sqlalchemy_uri": f"sqlite:///{os.getcwd()}/shop.db", "allow_run_async": True}
created = client.post("/api/v1/database/", json=database)
assert created.status_code == 201, created.text
database_id = created.json["id"]

sent = client.post("/api/v1/sqllab/execute/", json={"database_id": database_id, "sql": "SELECT 7 + 7 AS n", "runAsync": True})
assert sent.status_code == 202, sent.text
while not (key := client.get(f"/api/v1/query/{sent.json['query']['queryId']}").json["result"]["results_key"]):
    time.sleep(0.5)
assert client.get(f"/api/v1/sqllab/results/?q=(key:'{key}')").json["data"] == [{"n": 14}]
PYTHON
eventually has_done superset sql_lab.get_sql_results 1
