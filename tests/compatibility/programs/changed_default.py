"""A job with an idempotency key meets a deployment that changes another default, and is then rolled back."""

import os
import threading
from typing import Literal
from uuid import UUID, uuid4

from pydantic import BaseModel, Field

import logmq


class ChargeV1(BaseModel):
    key: UUID = Field(default_factory=uuid4)
    api: Literal["v1"] = "v1"


class ChargeV2(BaseModel):
    key: UUID = Field(default_factory=uuid4)
    api: Literal["v2"] = "v2"


original = ChargeV1()
paid = threading.Event()


def define_task(mq, model):
    @mq.task(name="pay")
    def pay(charge: model) -> None:
        print(f"paid through {charge.api}, with the original key:", charge.key == original.key)
        paid.set()

    return pay


with logmq.Client(os.environ["LOGMQ_SERVER"]) as v1, logmq.Client(os.environ["LOGMQ_SERVER"]) as v2:
    job = define_task(v1, ChargeV1).enqueue(original)

    print("deploying v2")
    define_task(v2, ChargeV2)
    v2.work(timeout=0)

    print("rolling back to v1")
    v1.work(stop=paid, timeout=90)
    print(job.status().state)
