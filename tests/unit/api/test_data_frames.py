"""Iterating over a data frame yields its columns, which is rarely what a sender means."""

import pytest


class DataFrame:
    """As much of pandas' class as `send_many` sees."""

    columns = ("id", "total")

    def __iter__(self):
        return iter(self.columns)

    def itertuples(self):
        yield 7, 19.5


def test_send_many_warns_at_the_callers_line_and_stores_what_it_always_has(logmq_own_broker):
    topic = logmq_own_broker.topic("orders", str)
    with pytest.warns(RuntimeWarning, match=r'columns of a DataFrame.*to_dict\("records"\)') as caught:
        topic.send_many(DataFrame())
    topic.send_many(list(DataFrame()))

    assert [warning.filename for warning in caught] == [__file__]
    assert [message.value for message in topic.read()] == ["id", "total"] * 2
