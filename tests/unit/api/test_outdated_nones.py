"""An unset `None` that no longer fits its field takes the new default. All other values arrive as they are stored."""

import dataclasses
import re
from typing import Annotated, Literal
from uuid import UUID, uuid4

import pytest
from pydantic import BeforeValidator, Field, create_model, model_validator

from logmq.api.codec.annotated.values import ValueType

OPTIONAL = (str | None, None)
ENGLISH = (str, "en")


def letter(language, **more):
    key = (UUID, Field(default_factory=uuid4))
    return create_model("Letter", __config__={"frozen": True}, key=key, language=language, **more)


@pytest.fixture(params=["today", "0.2.0"])
def received(request):
    def received(value, after, before=None):
        stored, _ = ValueType(before or type(value)).encode(value)
        if request.param == "0.2.0":
            stored = re.sub(b'"\t:[\t ]+', b'"\t:', stored)
        return ValueType(after).decode(stored)

    return received


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (OPTIONAL, ENGLISH),
        ((str, None), ENGLISH),
        ((str | None, Field(default_factory=lambda: None)), ENGLISH),
        (OPTIONAL, (str, Field(default_factory=lambda: "en"))),
        (OPTIONAL, (Annotated[str, BeforeValidator(lambda text: text.lower())], "en")),
        ((str | None, Field(None, alias="Lang")), (str, Field("en", alias="Lang"))),
    ],
)
def test_only_the_none_that_does_not_fit_gives_way(received, before, after):
    sent = letter(before, font=OPTIONAL, sender=OPTIONAL, copies=(int, 1))()
    arrived = received(sent, letter(after, font=(str | None, "serif"), sender=(str | None, ...), copies=(int, 2)))
    assert dict(arrived) == {"key": sent.key, "language": "en", "font": None, "sender": None, "copies": 1}
    assert arrived.model_fields_set == set()


def test_the_refusal_may_come_from_a_validator_of_the_whole_model(received):
    class Checked(letter((str | None, "en"))):
        @model_validator(mode="after")
        def has_a_language(self):
            assert self.language
            return self

    assert received(letter(OPTIONAL)(), Checked).language == "en"


def test_a_field_of_the_same_name_in_another_model_keeps_its_none(received):
    old = letter(OPTIONAL)
    arrived = received((old(), old()), tuple[letter(ENGLISH), letter((str | None, "de"))], tuple[old, old])
    assert [one.language for one in arrived] == ["en", None]


@pytest.mark.parametrize("collection", [list, frozenset])
def test_models_at_any_depth_take_the_new_default(received, collection):
    old, new = letter(OPTIONAL), letter(ENGLISH)
    before, after = (dataclasses.make_dataclass("Bag", [("by_town", dict[str, collection[one]])]) for one in (old, new))
    sent = collection([old(), old(), old(language="de")])
    arrived = received(before({"a": sent}), after).by_town["a"]
    assert {one.key: one.language for one in arrived} == {one.key: one.language or "en" for one in sent}


@pytest.mark.parametrize("default_of", [lambda model: model(), lambda model: Field(default_factory=model)])
def test_so_does_a_model_that_is_itself_a_default(received, default_of):
    before, after = (create_model("Mail", part=(one, default_of(one))) for one in (letter(OPTIONAL), letter(ENGLISH)))
    sent = before()
    assert dict(received(sent, after).part) == {"key": sent.part.key, "language": "en"}


def test_the_member_of_a_union_is_kept(received):
    old, new = (letter(language, kind=(Literal["letter"], "letter")) for language in (OPTIONAL, ENGLISH))
    parcel = create_model("Parcel", kind=(Literal["parcel"], "parcel"))
    assert received(old(), Annotated[parcel | new, Field(discriminator="kind")]).language == "en"


def test_a_none_that_fits_another_member_of_a_union_stays(received):
    assert received(letter(OPTIONAL)(), letter(ENGLISH) | dict)["language"] is None


@pytest.mark.parametrize(
    ("sent", "after", "field"),
    [
        (letter(OPTIONAL)(language=None), letter(ENGLISH), "language"),
        (letter(OPTIONAL)(), letter((str, ...)), "language"),
        (letter(OPTIONAL, api=(str, "v1"))(), letter(ENGLISH, api=(Literal["v2"], "v2")), "api"),
    ],
)
def test_anything_else_that_does_not_fit_is_refused(received, sent, after, field):
    with pytest.raises(ValueError, match=field):
        received(sent, after)
