"""Values whose JSON could differ from what they show, as events and as arguments."""

import enum
from collections import OrderedDict
from dataclasses import dataclass
from decimal import Decimal

import pytest
from tests.unit.api.task_values import received, signature

from logmq.api.codec.events import event_conversions


def as_event(kind, value):
    conversions = event_conversions(kind, "the type")
    return conversions.read(conversions.encode(value))


def as_argument(kind, value):
    return received(signature(kind), value)


both_ways = pytest.mark.parametrize("carry", [as_event, as_argument])


class Vat(enum.Enum):
    STANDARD = Decimal(19)
    REDUCED = Decimal("5.5")


@dataclass
class Article:
    code: Decimal | str


@both_ways
@pytest.mark.parametrize("kind", [dict, dict[str, int], OrderedDict[str, int]])
def test_an_ordered_dict_keeps_its_order(carry, kind):
    steps = OrderedDict(first=1, second=2)
    steps.move_to_end("first")
    assert list(carry(kind, steps)) == ["second", "first"]


@both_ways
@pytest.mark.parametrize("kind", [dict, dict[str, list[str]]])
def test_the_errors_of_a_form_arrive_as_lists_of_text(carry, kind):
    forms = pytest.importorskip("django.forms.utils")
    errors = forms.ErrorDict(email=forms.ErrorList(["invalid"], renderer=object()), renderer=object())
    assert carry(kind, errors) == {"email": ["invalid"]}


@both_ways
@pytest.mark.parametrize(("kind", "value"), [(Vat, Vat.REDUCED), (Vat | None, Vat.STANDARD), (list[Vat], list(Vat))])
def test_an_enum_of_decimals_arrives_as_its_member(carry, kind, value):
    assert carry(kind, value) == value


@both_ways
def test_text_is_refused_if_it_would_become_a_decimal_with_other_digits(carry):
    with pytest.raises(TypeError, match="Decimal"):
        carry(Article, Article("007"))
    assert carry(Article, Article("A7")) == Article("A7")


@pytest.mark.parametrize("text", ["19.90", "0.00000001", "1E-8", ".5", "+1", "0019.90"])
def test_an_event_may_give_a_decimal_as_its_text(text):
    assert as_event(dict[str, Decimal], {"price": text}) == {"price": Decimal(text)}
