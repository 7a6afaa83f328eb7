"""The quick check of a dict accepts nothing that the comparison of all its parts would refuse."""

from datetime import UTC, datetime
from math import inf, nan
from typing import Any
from uuid import UUID

import numpy as np
import pydantic
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from logmq.api.codec.json_losses import find_loss, is_plain
from logmq.api.codec.json_values import as_json
from logmq.api.codec.value_codec import ValueCodec

TIME = datetime(2030, 1, 1, tzinfo=UTC)
LOSSY = [nan, -inf, np.float64(nan), pydantic.SecretStr("hidden"), np.datetime64("2030-01-01T00:00:00.000000001")]
SCALARS = st.one_of(
    *map(st.from_type, (type(None), bool, int, float, str, bytes, datetime, UUID)),
    st.dates(),
    st.times(),
    st.timedeltas(),
    st.decimals(allow_nan=False),
    st.sampled_from(LOSSY),
)
NAMES = st.sampled_from(["a", "b", "1", 1])
PARTS = st.recursive(
    SCALARS, lambda parts: st.lists(parts) | st.tuples(parts) | st.dictionaries(NAMES, parts), max_leaves=6
)


@pytest.mark.parametrize("kind", [dict, dict[str, Any], Any])
@given(st.dictionaries(NAMES, PARTS))
@example({"a": TIME, "b": [{"a": (inf,)}]})
@example({"a": TIME, "b": {1: "lost", "1": "kept"}})
def test_a_dict_is_refused_exactly_if_a_part_is_lost(kind: Any, value: dict[Any, Any]) -> None:
    codec = ValueCodec("events", kind, lambda: 0)
    loss = find_loss(value, as_json(value), as_json, is_event=True)
    if loss is None:
        assert codec.decode(codec.encode(value)) == as_json(value)
    else:
        with pytest.raises(TypeError) as raised:
            codec.encode(value)
        assert str(raised.value).startswith(str(loss))


def test_times_and_uuids_need_no_comparison() -> None:
    assert is_plain({"at": TIME, "price": 1.5, "items": [{"id": UUID(int=1), "note": None}], "size": (1, 2)})


def test_a_plain_dict_is_still_refused_if_the_type_loses_a_part() -> None:
    with pytest.raises(TypeError, match=r"value\['a'\] is 9007199254740993"):
        ValueCodec("events", dict[str, float], lambda: 0).encode({"a": 2**53 + 1})
