"""The boundaries of a topic stay true when records are lost, and their number is bounded."""

from logmq.broker import key_layouts
from logmq.config import Config, topic_settings
from logmq.model import Boundary, Format, KeyLayout, TopicMetadata
from logmq.storage.epochs import EpochEnd, Epochs, Loss


def test_a_boundary_moves_back_to_where_records_were_lost():
    """It stays there, although the partition has since grown past it."""
    layout = KeyLayout(boundaries=(Boundary((10, 10), "murmur2", epoch=100),))
    topic = TopicMetadata("t", Format.BATCH, (1, 2, 9), {}, topic_settings(Config(), {}), 0, key_layout=layout)
    ends = {topic.id: [[EpochEnd(100, 4), EpochEnd(160, 30)], [EpochEnd(100, 12)]]}
    assert Epochs(200, Loss(160), ends).boundaries_of(topic) == (Boundary((4, 10), "murmur2", 200),)


def test_the_oldest_generations_are_joined(monkeypatch):
    monkeypatch.setattr(key_layouts, "BOUNDARY_ENDS_MAX", 5)
    layout = KeyLayout()
    for ends in ((1,), (2, 2), (3, 3, 3)):
        layout = key_layouts.next_generation(layout, Boundary(ends, None, 0))
    assert [one.ends for one in layout.boundaries] == [(2, 2), (3, 3, 3)]
