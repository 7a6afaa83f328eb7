from uuid import UUID

import httpx2
import sqlalchemy as sa
from fastapi import FastAPI, Response

import logmq
from logmq.sqlalchemy import Outbox

app = FastAPI()
app.add_exception_handler(logmq.UnknownJob, lambda *_: Response(status_code=404))
mq = logmq.Client("127.0.0.1:8080")
engine = sa.create_engine("sqlite:///app.db")
users = sa.Table("users", sa.MetaData(), sa.Column("email", sa.String(254), primary_key=True))
outbox = Outbox(mq, engine, users.metadata)
users.metadata.create_all(engine)


@mq.task(max_attempts=5)
def send_welcome(email: str) -> None:
    response = httpx2.post("https://api.example.com/mails", json={"to": email})
    if response.status_code == httpx2.codes.TOO_MANY_REQUESTS:
        raise logmq.Snooze(int(response.headers["Retry-After"]))  # uses up no attempt
    response.raise_for_status()


@mq.task(time_limit=600)
def build_report(months: int) -> list[int]:
    sales: list[int] = []
    while len(sales) < months and not logmq.current_job().is_cancelled:
        sales.append(httpx2.get(f"https://api.example.com/sales/{len(sales)}").json())
        logmq.current_job().set_progress(len(sales) / months)
    return sales


@mq.task(cron="0 3 * * *")
def send_digest() -> None:
    httpx2.post("https://api.example.com/digests").raise_for_status()


@app.post("/users")
def sign_up(email: str) -> str:
    with engine.begin() as connection:  # the user and the mail, or neither
        connection.execute(users.insert().values(email=email))
        return outbox.enqueue(connection, send_welcome, email).uuid


@app.get("/mails/{id:uuid}")
def poll_mail(id: UUID) -> str:
    return send_welcome.job(id).status().state


@app.post("/reports")
def start_report(months: int) -> str:
    return build_report.enqueue(months).uuid


@app.get("/reports/{id:uuid}")
def poll_report(id: UUID) -> dict[str, object]:
    status = build_report.job(id).status()  # its error has a traceback, which callers must not see
    return {"state": status.state, "progress": status.progress, "result": status.result}


@app.delete("/reports/{id:uuid}")
def cancel_report(id: UUID) -> bool:
    return build_report.job(id).cancel()
