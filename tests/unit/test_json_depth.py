"""The depth of JSON, as it is measured without a parser."""

import json

from hypothesis import given
from hypothesis import strategies as st

from logmq.values.json_depth import is_deeper_than

TEXTS = st.text('[]{}"\\a\n', max_size=5)
VALUES = st.recursive(TEXTS | st.none(), lambda inner: st.lists(inner) | st.dictionaries(TEXTS, inner))


def depth_of(value) -> int:
    if isinstance(value, dict):
        value = list(value.values())
    return 1 + max(map(depth_of, value), default=0) if isinstance(value, list) else 0


@given(VALUES)
def test_brackets_quotes_and_backslashes_in_strings_do_not_count(value):
    text, depth = json.dumps([value]).encode(), depth_of([value])
    assert is_deeper_than(text, depth - 1)
    assert not is_deeper_than(text, depth)
