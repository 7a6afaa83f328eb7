"""Uploads wait for their turn, and overtake in spare memory. Time stands still unless a test moves it."""

from random import Random

import pytest
from tests.support.waiting import turns
from tests.unit.protocols.text_session import ManualTime

from logmq.limits import KIB, MIB, TRANSIT_SMALL_SIZE
from logmq.runtime.transit import Transit, Upload

LINE_SIZE = 20 * MIB
SPARE_SIZE = 10 * MIB


class Client:
    """A connection that sends one request, as the account sees it."""

    def __init__(self, transit: Transit, size: int, *, is_announced: bool = True) -> None:
        self.size = size
        self.received_size = 0
        self.is_announced = is_announced
        self.upload = Upload(transit.uploads, self.ask)
        self.ask()

    def ask(self) -> None:
        if self.received_size == self.size:
            self.is_read = False
            self.upload.release()
        elif self.is_announced:
            self.is_read = self.upload.admits(self.received_size, self.size)
        else:
            self.is_read = self.upload.admits_unannounced(self.received_size, 16 * MIB)

    def send(self, size: int) -> None:
        """Send up to `size` bytes, in chunks, for as long as the broker reads."""
        end = min(self.size, self.received_size + size)
        while self.is_read and self.received_size < end:
            self.received_size = min(end, self.received_size + 64 * KIB)
            self.ask()

    @property
    def has_turn(self) -> bool:
        return self.upload.size > 0


@pytest.fixture
def time():
    return ManualTime()


@pytest.fixture
def transit(time):
    return Transit(8 * MIB, LINE_SIZE, time.loop)


def begun(transit: Transit, size: int, count: int) -> list[Client]:
    return [Client(transit, size) for _ in range(count)]


async def test_uploads_get_their_turns_in_order_even_if_later_ones_need_less(transit):
    first, second, third, fourth = begun(transit, 10 * MIB, 4)
    fifth = Client(transit, MIB)
    assert (transit.size, transit.waiting_count) == (LINE_SIZE, 3)

    first.upload.release()
    assert [client.has_turn for client in (third, fourth, fifth)] == [True, False, False]
    fourth.upload.release()
    second.upload.release()
    assert (fifth.has_turn, transit.waiting_count) == (True, 0)


async def test_a_request_that_is_larger_than_the_line_gets_its_turn(transit):
    holders = begun(transit, 10 * MIB, 2)
    giant = Client(transit, 5 * LINE_SIZE)
    holders[0].upload.release()
    assert giant.has_turn


async def test_a_small_request_takes_no_memory(transit):
    begun(transit, 10 * MIB, 10)
    assert Client(transit, TRANSIT_SMALL_SIZE).is_read
    assert (transit.size, transit.waiting_count) == (LINE_SIZE, 8)


async def test_an_upload_that_overtakes_is_charged_for_what_has_arrived(transit):
    begun(transit, 10 * MIB, 2)
    announced = begun(transit, MIB, 200)
    announced[0].send(300 * KIB)
    assert all(client.is_read for client in announced)
    assert transit.size == LINE_SIZE + 300 * KIB - TRANSIT_SMALL_SIZE


async def test_slow_uploads_leave_half_of_the_spare_memory_to_quick_uploads(transit, time):
    clients = begun(transit, MIB, 80)
    for _ in range(50):
        time.advance(1)
        for client in clients:
            client.send(20 * KIB)
    assert SPARE_SIZE / 2 - MIB < transit.size - LINE_SIZE <= SPARE_SIZE / 2 + MIB

    quick = Client(transit, 4 * MIB)
    quick.send(4 * MIB)
    assert quick.received_size == quick.size


@pytest.mark.parametrize("quick_size", [MIB, 6 * MIB, SPARE_SIZE, 16 * MIB])
@pytest.mark.parametrize("slow_size", [MIB, 2 * MIB, 4 * MIB, 8 * MIB, 16 * MIB])
async def test_slow_uploads_of_any_size_never_hold_up_quick_uploads(transit, time, slow_size, quick_size):
    """Two quick uploads come together, at each stage of the slow uploads."""
    slow = begun(transit, slow_size, 40)
    for second in range(60):
        time.advance(1)
        for client in slow:
            client.send(50_000)
        if second % 10:
            continue

        quick = begun(transit, quick_size, 2)
        for _ in range(2 * quick_size // MIB + 2):
            for client in quick:
                client.send(MIB)
            await turns(2)
        assert [client.received_size for client in quick] == [quick_size] * 2


async def test_a_quick_upload_goes_on_once_the_upload_in_its_way_has_become_slow(transit, time):
    begun(transit, 10 * MIB, 2)
    crawling = Client(transit, 16 * MIB)
    crawling.send(MIB)
    quick = Client(transit, 16 * MIB)
    assert not quick.is_read

    time.advance(2)
    crawling.send(KIB)
    await turns(2)
    quick.send(16 * MIB)
    assert quick.received_size == quick.size


async def test_an_upload_that_has_stalled_within_the_spare_memory_keeps_nobody_out(transit, time):
    begun(transit, 10 * MIB, 2)
    Client(transit, 16 * MIB).send(MIB)
    time.advance(2)

    quick = Client(transit, 16 * MIB)
    quick.send(16 * MIB)
    assert quick.received_size == quick.size


async def test_uploads_that_begin_quickly_and_then_crawl_are_bounded(transit, time):
    begun(transit, 10 * MIB, 2)
    clients = []
    for _ in range(30):
        clients.append(Client(transit, 8 * MIB))
        clients[-1].send(6 * MIB)
        time.advance(10)
        for client in clients:
            client.send(KIB)
    assert transit.size <= LINE_SIZE + SPARE_SIZE + 8 * MIB


@pytest.mark.parametrize(("size", "rate"), [(9 * MIB, 20 * MIB), (MIB, 2 * MIB)])
async def test_an_upload_at_an_ordinary_rate_is_not_paused_for_taking_long(transit, time, size, rate):
    begun(transit, 10 * MIB, 2)
    client = Client(transit, size)
    while client.received_size < size:
        assert client.is_read
        time.advance(0.01)
        client.send(rate // 100)


async def test_slow_uploads_finish_in_the_spare_memory_while_the_line_stands_still(transit, time):
    begun(transit, 10 * MIB, 2)
    clients = begun(transit, MIB, 30)
    for second in range(400):
        time.advance(1)
        if second < 10:  # these begin quickly, and so take memory beyond the half for slow uploads
            clients.append(Client(transit, MIB))
            clients[-1].send(200 * KIB)
        for client in clients:
            client.send(100 * KIB)
        await turns(2)
    assert [client.received_size for client in clients] == [MIB] * 40


async def test_stalled_uploads_do_not_keep_out_a_much_smaller_upload(transit, time):
    for client in begun(transit, 16 * MIB, 5):
        client.send(16 * MIB - 1)
    time.advance(1)
    assert transit.size > LINE_SIZE + SPARE_SIZE

    quick = Client(transit, 8 * MIB)
    quick.send(8 * MIB)
    assert quick.received_size == quick.size


async def test_outcomes_do_not_wait_for_producers(transit):
    begun(transit, 10 * MIB, 10)
    outcome = Upload(transit.outcomes, pytest.fail)
    assert outcome.admits(0, MIB) and outcome.size == MIB


@pytest.mark.parametrize("seed", range(5))
async def test_any_uploads_are_bounded_and_all_finish(transit, time, seed):
    random = Random(seed)
    sizes = [random.choice([200 * KIB, MIB, 4 * MIB]) for _ in range(60)]
    sending = [Client(transit, size, is_announced=random.random() < 0.7) for size in sizes]
    while sending := [client for client in sending if client.received_size < client.size]:
        await turns(2)
        random.choice([client for client in sending if client.is_read]).send(random.choice([100 * KIB, 2 * MIB]))
        time.advance(random.choice([0, 0, 1]))
        held_size = sum(max(0, client.received_size - 256 * KIB) for client in sending)
        assert held_size <= LINE_SIZE + SPARE_SIZE + 4 * MIB
    assert (transit.size, transit.waiting_count) == (0, 0)
