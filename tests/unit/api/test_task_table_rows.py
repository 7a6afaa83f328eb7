"""The rows of SQLModel's tables reach a task whole, although SQLModel does not validate them."""

import enum
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
from pydantic import create_model
from tests.unit.api.task_values import received, returned, signature

pytestmark = pytest.mark.slow  # `make test-extra` installs SQLModel


class State(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@pytest.fixture(scope="module")
def sqlmodel():
    return pytest.importorskip("sqlmodel")


@pytest.fixture(scope="module")
def table(sqlmodel):
    class Invoice(sqlmodel.SQLModel, table=True):
        id: UUID = sqlmodel.Field(default_factory=uuid4, primary_key=True)
        due: datetime | None = None
        total: Decimal = Decimal(0)
        state: State = State.OPEN
        code: str = sqlmodel.Field(default="", max_length=2)

    return Invoice


@pytest.fixture
def invoice(table):
    """Its code is too long, which SQLModel allows."""
    return table(due=datetime(2030, 1, 1, tzinfo=UTC), total=Decimal("1.5"), state=State.PAID, code="long")


@pytest.fixture
def session(sqlmodel, table):
    engine = sqlmodel.create_engine("sqlite://")
    table.metadata.create_all(engine)
    with sqlmodel.Session(engine) as session:
        yield session
    engine.dispose()


def fields(row):
    return {name: getattr(row, name) for name in type(row).model_fields}


@pytest.mark.parametrize("convert", [received, returned])
def test_a_row_arrives_with_its_types_wherever_it_is(table, invoice, convert):
    batch = create_model("Batch", rows=(list[table], ...))
    arrived = [
        convert(signature(table, strict=True), invoice),
        convert(signature(table | int, strict=True), invoice),
        *convert(signature(list[table], strict=True), [invoice]),
        *convert(signature(batch, strict=True), batch(rows=[invoice])).rows,
    ]
    assert list(map(fields, arrived)) == [fields(invoice)] * 4


def test_a_row_that_has_arrived_can_be_saved_and_sent_again_after_the_commit(table, invoice, session):
    task = signature(table, strict=True)
    session.add(row := received(task, invoice))
    session.commit()  # which expires its fields
    assert fields(received(task, row)) == fields(row)
    assert (row.id, row.total, row.state) == (invoice.id, invoice.total, invoice.state)


def test_a_row_whose_fields_cannot_be_loaded_is_refused_with_advice(table, invoice, session):
    session.add(invoice)
    session.commit()
    session.close()
    with pytest.raises(TypeError, match="pass the id of the row"):
        received(signature(table), invoice)
