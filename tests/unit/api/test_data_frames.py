"""Iterating over a data frame yields its columns, which is rarely what a sender means."""

import pytest


class DataFrame:
    """As much of pandas' class as `send_many` sees."""

    columns = ("id", "total")

    def __iter__(self):
        return iter(self.columns)

    def itertuples(self):
        yield 7, 19.5


def test_send_many_refuses_a_frame_and_takes_the_list_of_its_columns(logmq_own_broker):
    topic = logmq_own_broker.topic("orders", str)
    with pytest.raises(TypeError, match=r'columns of a DataFrame.*to_dict\("records"\)'):
        topic.send_many(DataFrame())
    topic.send_many(list(DataFrame()))
    assert [message.value for message in topic.read()] == ["id", "total"]
