"""A producer that places keys as librdkafka does."""

from collections.abc import Mapping

from tests.simulation.product.simulation import Simulation

from logmq.wire.partitioner import crc32_partition_of


async def send_by_crc32(simulation: Simulation, topic: str, partition_count: int, values: Mapping[str, int]) -> None:
    records = [
        {"key": key, "value": str(value), "partition": crc32_partition_of(key.encode(), partition_count)}
        for key, value in values.items()
    ]
    response = await simulation.http("POST", f"/topics/{topic}/records", {"records": records})
    assert response.status == 200, response
