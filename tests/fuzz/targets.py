"""The list of all fuzz targets."""

from collections.abc import Mapping

from tests.fuzz.batch_target import BATCHES
from tests.fuzz.http_target import HTTP
from tests.fuzz.kafka_target import KAFKA
from tests.fuzz.storage_targets import CHECKPOINT, INDEX, JOURNAL
from tests.fuzz.target import Target
from tests.fuzz.text_target import TEXT

TARGETS: Mapping[str, Target] = {
    target.name: target for target in (TEXT, KAFKA, BATCHES, HTTP, JOURNAL, INDEX, CHECKPOINT)
}
