"""Users' annotations, both as Python defers them and as the strings of `from __future__ import annotations`."""

import sys
import textwrap
from collections.abc import Callable, Iterator
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import run

import logmq

STYLES = {"deferred": "", "strings": "from __future__ import annotations\n"}
PRICED = """
    from decimal import Decimal
    from typing import TypedDict

    class Priced(TypedDict):
        price: Decimal
"""
PRELUDE = """
    import dataclasses, decimal
    from contextlib import contextmanager
    from typing import TYPE_CHECKING, NotRequired, TypedDict, Unpack

    if TYPE_CHECKING:
        from collections.abc import Iterator
        from elsewhere import Missing

    type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
    type Missings = list[Missing]

    @dataclasses.dataclass
    class Event:
        price: decimal.Decimal

    @dataclasses.dataclass
    class Document:
        body: Json

    @dataclasses.dataclass
    class Incomplete:
        part: Missing

    class Order(priced.Priced):
        note: NotRequired[str]
"""

type Define = Callable[[str], Any]


@pytest.fixture(params=STYLES)
def style(request: pytest.FixtureRequest) -> str:
    return STYLES[request.param]


@pytest.fixture
def mq(broker: logmq.Broker, name: str) -> Iterator[logmq.Client]:
    with logmq.Client(broker.address, application=name) as client:
        yield client


@pytest.fixture
def define(style: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Define]:
    """Imports a user's module with this text after the prelude. The base of `Order` is in another module."""

    def imported(text: str) -> Any:
        (tmp_path / "priced.py").write_text(STYLES["strings"] + textwrap.dedent(PRICED))
        source = f"{style}import priced\n{textwrap.dedent(PRELUDE)}\n{textwrap.dedent(text)}"
        (tmp_path / "annotated.py").write_text(source)
        monkeypatch.syspath_prepend(tmp_path)
        return import_module("annotated")

    yield imported
    del sys.modules["annotated"], sys.modules["priced"]


VALUES = {
    "Event": lambda module: module.Event(Decimal("1.50")),
    "Json": lambda _: {"a": [1, None, {"b": 1.5, "c": True}]},
    "Document": lambda module: module.Document({"a": ["b"]}),
    "Order": lambda _: {"price": Decimal("1.50")},
}
UNRESOLVABLE = ["Missing", "Missings", "Incomplete", "list[Incomplete]", "decimal.Missing"]


@pytest.mark.parametrize("kind", VALUES)
def test_a_task_gets_and_returns_a_value_of_its_type(mq: logmq.Client, define: Define, kind: str) -> None:
    module = define(f"def echo(value: {kind}) -> {kind}: return value")
    value = VALUES[kind](module)
    job = mq.task(module.echo).enqueue(value)
    mq.work(timeout=0, raise_errors=True)
    assert job.result() == value


@pytest.mark.parametrize("kind", VALUES)
def test_a_handler_gets_a_value_of_its_topics_type(mq: logmq.Client, define: Define, name: str, kind: str) -> None:
    module = define(f"seen = []\ndef handle(event: {kind}) -> None: seen.append(event)")
    topic = mq.topic(name, type=getattr(module, kind))
    topic.handler(group="readers")(module.handle)
    topic.send(VALUES[kind](module))
    mq.work(timeout=0, raise_errors=True)
    assert module.seen == [VALUES[kind](module)]


def test_unpacked_keywords_have_their_types_and_may_be_optional(mq: logmq.Client, define: Define) -> None:
    task = mq.task(define("def show(**order: Unpack[Order]) -> str: return repr(order)").show)
    job = task.enqueue(price=Decimal(2))
    mq.work(timeout=0, raise_errors=True)
    assert job.result() == "{'price': Decimal('2')}"
    with pytest.raises(TypeError, match="missing a required argument: 'price'"):
        task.enqueue(note="")


def test_a_lifespan_and_a_handler_may_use_names_for_type_checkers(mq: logmq.Client, define: Define, name: str) -> None:
    text = """
        seen = []

        @contextmanager
        def lifespan() -> Iterator[None]:
            yield

        class Lifespan:
            def __call__(self) -> Missing:
                return lifespan()

        def handle(job: Missing) -> None:
            seen.append(job.value)
    """
    module = define(text)
    for lifespan in (module.lifespan, module.Lifespan()):
        mq.topic(name).send(b"a")
        mq.topic(name).work(module.handle, name, lifespan=lifespan, timeout=0)
    assert module.seen == [b"a", b"a"]


@pytest.mark.parametrize("kind", UNRESOLVABLE)
def test_the_error_for_a_missing_type_names_the_task_and_the_parameter(
    mq: logmq.Client, define: Define, kind: str
) -> None:
    mq.task(name="ship")(define(f"def ship(count: int, order: {kind}) -> None: pass").ship)
    with pytest.raises(TypeError, match=r"argument order of task ship must exist at run time: .*'Missing'"):
        mq.work(timeout=0)


def test_the_error_for_a_missing_type_names_the_handler_and_the_parameter(
    mq: logmq.Client, define: Define, name: str
) -> None:
    mq.topic(name).handler(group="readers")(define("def handle(order: Missing) -> None: pass").handle)
    with pytest.raises(TypeError, match=r"parameter order of handler \S*handle must exist at run time: .*'Missing'"):
        mq.work(timeout=0)


@pytest.mark.parametrize("kind", ["Missings", "Incomplete"])
def test_the_error_for_a_missing_type_names_the_topic(mq: logmq.Client, define: Define, kind: str) -> None:
    with pytest.raises(TypeError, match=r"topic orders must exist at run time: .*'Missing'"):
        mq.topic("orders", type=getattr(define(""), kind))


def test_without_pydantic_a_recursive_alias_asks_for_it(
    mq: logmq.Client, define: Define, monkeypatch: pytest.MonkeyPatch
) -> None:
    module = define("def store(body: Json) -> None: pass")
    monkeypatch.setitem(sys.modules, "pydantic", None)
    with pytest.raises(TypeError, match="topic bodies has a recursive alias, which needs pydantic"):
        mq.topic("bodies", type=module.Json)
    with pytest.raises(TypeError, match="argument body of task store has a recursive alias, which needs pydantic"):
        mq.task(name="store")(module.store).enqueue({})


@pytest.mark.slow
def test_a_task_of_django_may_use_names_for_type_checkers(broker: logmq.Broker, style: str, tmp_path: Path) -> None:
    """A task that is declared to return None does not store the job that it returns."""
    tasks = """
        import logmq
        from django.tasks import task

        record = logmq.Client().task(name="record")(lambda number: None)

        @task
        def double(number: Missing) -> Missing:
            return 2 * number

        @task
        def delegate(number: Missing) -> None:
            return record.enqueue(number)
    """
    backend = {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": f"logmq://{broker.address}"}}
    program = f"""
        import django
        from django.conf import settings
        from django.core.management import call_command

        settings.configure(INSTALLED_APPS=["logmq.django"], TASKS={{"default": {backend}}})
        django.setup()
        import jobs

        results = [jobs.double.enqueue(2), jobs.delegate.enqueue(2)]
        call_command("logmq_worker", timeout=0)
        for result in results:
            result.refresh()
        print([result.return_value for result in results])
    """
    (tmp_path / "jobs.py").write_text(style + textwrap.dedent(tasks))
    _, output = run(
        [sys.executable, "-c", textwrap.dedent(program)], cwd=tmp_path, variables={"LOGMQ_SERVER": broker.address}
    )
    assert output.splitlines()[-1] == "[4, None]", output
