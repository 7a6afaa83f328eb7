"""Secrets whose own serializer reveals them: arguments mask them, and results refuse them."""

from collections.abc import Iterable
from typing import Annotated, Any, Generic, Literal, TypeVar

import pytest
from pydantic import BaseModel, Field, Json, PlainSerializer, SecretStr
from tests.unit.api.task_values import received, shown, signature
from typing_extensions import TypedDict

T = TypeVar("T")
PASSWORD = "hunter2"
Revealed = Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value, when_used="json")]


class Login(BaseModel):
    password: Revealed


class Page(BaseModel, Generic[T]):
    items: list[T]


class Webhook(BaseModel):
    login: Login
    body: Json[list[int]]


class Question(TypedDict):
    role: Literal["user"]
    content: str | Iterable[str]


class Answer(TypedDict):
    role: Literal["assistant"]


class Open(BaseModel, extra="allow"):
    pass


LOGIN = Login(password=PASSWORD)
MESSAGES = [{"role": "assistant", "login": LOGIN}]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Page[Login], Page(items=[LOGIN])),
        (Webhook, Webhook(login=LOGIN, body="[1]")),
        (Json[Login], LOGIN),
        (list[Question | Answer], MESSAGES),
        (Annotated[list[Question | Answer], Field(min_length=1)], MESSAGES),
        (Login, LOGIN),
        (list[Login], [LOGIN]),
        (Page[Login], Page[Login](items=[LOGIN])),
        (Revealed, SecretStr(PASSWORD)),
        (Any, LOGIN),
    ],
)
def test_a_result_is_refused(kind, value):
    with pytest.raises(TypeError, match="it has a secret, which a task cannot return") as refusal:
        signature(kind).encode_result(value)
    assert PASSWORD not in str(refusal.value)


def test_a_masked_default_in_a_result_is_not_refused():
    class Settings(BaseModel):
        password: SecretStr = SecretStr(PASSWORD)

    assert PASSWORD.encode() not in bytes(signature(Settings).encode_result(Settings()).json)


@pytest.mark.parametrize(("kind", "value"), [(list[Question | Answer], MESSAGES), (Open, Open(login=LOGIN))])
def test_a_secret_under_an_undeclared_key_is_masked(kind, value):
    task = signature(kind, strict=False)  # the secret arrives as a string
    assert PASSWORD not in shown(task, value)
    assert PASSWORD in str(received(task, value))
