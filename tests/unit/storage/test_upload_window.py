"""How many chunks an upload has in flight. The link and the cipher are doubles, and the clock is virtual."""

from unittest.mock import Mock

import pytest
import trio

from storage.objects.objects import WINDOW_MAX, Objects
from storage.replication.replicator import STORE_S

pytestmark = pytest.mark.autojump


class Link:
    """Sends one chunk after another, each in its given time, and enforces the replicator's timeout."""

    def __init__(self, seconds):
        self.seconds, self.in_flight, self._busy = list(seconds), [], trio.Lock()

    async def replicate(self, name, encrypted, *, deadline, min_copies):
        with trio.fail_after(STORE_S):
            async with self._busy:
                await trio.sleep(self.seconds.pop(0))
                self.in_flight.append(1 + self._busy.statistics().tasks_waiting)


async def upload(link):
    async def chunks():
        for _ in range(len(link.seconds)):
            yield b"chunk"

    return await Objects(link)._store_all(chunks(), Mock(), 2)


async def test_a_fast_link_gets_the_whole_window():
    await upload(link := Link([0.01] * 30))
    assert max(link.in_flight) == WINDOW_MAX


@pytest.mark.parametrize("seconds", [[4] * 40, [number / 20 for number in range(80)]], ids=["slow", "slowing"])
async def test_no_chunk_times_out_on_a_slow_link(seconds):
    assert len(await upload(Link(seconds))) == len(seconds)
