"""A broker without processor time to spare says so, and names its groups."""

from tests.unit.protocols.http.http_session import http_stage, scraped

from logmq.server.saturation import Saturation


async def test_a_minute_of_full_load_is_reported_with_the_busiest_group_first(tmp_path):
    async with http_stage(tmp_path) as http:

        async def problems():
            return (await http.client.get("/broker")).json()["problems"]

        await http.post("t", {"records": [{"value": 1}] * 50})
        await http.client.post("/groups/quiet/queues/t/take")
        saturation = Saturation(http.broker)
        for now_s in range(0, 60, 10):
            saturation.check(now_s, 0.9 * now_s)
        assert await problems() == []

        await http.client.post("/groups/shop/queues/t/take?count=50")
        saturation.check(60, 54)
        (problem,) = await problems()
        assert problem.endswith("Its groups: shop (5 jobs a second), quiet")
        assert (await scraped(http)).value("logmq_problems", kind="saturated") == 1

        saturation.check(70, 55)
        assert await problems() == []
        await http.broker.stop()
