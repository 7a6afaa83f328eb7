# The scheduler sends a batch of tasks from forked processes, and asks for their states with mget.
source "$(dirname "$0")/start.sh"
set -a
source airflow.env
AIRFLOW_HOME=$PWD/airflow
AIRFLOW__USAGE_DATA_COLLECTION__ENABLED=False
AIRFLOW__CORE__LOAD_EXAMPLES=False
AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION=False
AIRFLOW__API__PORT=8081
AIRFLOW__API__BASE_URL=http://127.0.0.1:8081
AIRFLOW__API_AUTH__JWT_SECRET=a-secret-that-is-only-for-this-test-and-long-enough-for-sha512-keys
AIRFLOW__CELERY__SYNC_PARALLELISM=2
set +a

mkdir -p airflow/dags airflow/config
mv airflow_local_settings.py airflow/config
cat >airflow/dags/sums.py <<PYTHON
from datetime import datetime
from pathlib import Path

from airflow.sdk import dag, task


@dag(schedule="@once", start_date=datetime(2020, 1, 1))
def sums():
    @task
    def square(number):
        return number * number

    @task
    def total(numbers):
        Path("$PWD/total").write_text(str(sum(numbers)))

    total([square(number) for number in range(4)])


sums()
PYTHON

airflow db migrate >migrate.log 2>&1
airflow dags reserialize >parse.log 2>&1
airflow api-server --apps execution >api.log 2>&1 &
airflow celery worker --concurrency 2 --skip-serve-logs >worker.log 2>&1 &
eventually curl --silent --output /dev/null http://127.0.0.1:8081/execution/health
airflow scheduler --skip-serve-logs >scheduler.log 2>&1 &

eventually grep -qsx 14 total
eventually has_done airflow execute_workload 5
scheduler_has_seen_all() { (($(grep -c "Received executor event with state success" scheduler.log) == 5)); }
eventually scheduler_has_seen_all
