"""The parts of the dashboard's WebSocket that need no daemon."""

from contextlib import asynccontextmanager

import pytest
import trio

from daemon.base.changes import ChangeSignal
from daemon.dashboard.live_events import follow_events
from daemon.dashboard.live_gauges import split_gauges
from daemon.dashboard.live_log_buffer import BYTES_MAX, LINES_MAX, Line, LogBuffer
from daemon.dashboard.live_outbox import Feed, Outbox
from daemon.dashboard.live_state import follow_state
from daemon.local.events import EVENTS_KEPT, EventLog
from scheduler.log_cursor import Cursor


def line(at_ms, text=""):
    return Line(at_ms, "n1", "web-1", "stdout", text)


def drain(buffer):
    lines, dropped = [], 0
    while buffer:
        batch, count = buffer.take()
        lines, dropped = lines + batch, dropped + count
    return lines, dropped


def test_the_tail_is_the_newest_lines_of_all_nodes_in_time_order():
    buffer = LogBuffer(4)
    for at_ms, text in [(1, "a"), (5, "z"), (5, "b"), (2, "c"), (3, "d"), (9, "e")]:
        buffer.add(line(at_ms, text))
    buffer.end_tail()
    lines, dropped = drain(buffer)
    assert ([each.text for each in lines], dropped, buffer.tail_start_ms) == (["d", "z", "b", "e"], 0, 3)


def test_a_full_buffer_drops_and_counts_its_oldest_lines():
    buffer = LogBuffer(100)
    buffer.end_tail()
    for number in range(LINES_MAX + 7):
        buffer.add(line(number))
    lines, dropped = drain(buffer)
    assert (len(lines), lines[0].at_ms, dropped) == (LINES_MAX, 7, 7)

    for number in range(1000):
        buffer.add(line(number, "x" * 16_000))
    lines, dropped = drain(buffer)
    assert sum(len(each.text) for each in lines) <= BYTES_MAX
    assert len(lines) + dropped == 1000


def test_a_cursor_passes_only_the_lines_after_a_repeated_tail():
    log = [(1, "a"), (2, "same"), (2, "b"), (2, "same"), (2, "same"), (1, "the clock went back"), (3, "c")]
    for received in (1, 2, 3, 4, 5, 7):
        cursor = Cursor()
        assert all(cursor.is_new(*each) for each in log[:received])
        for _ in range(2):  # the first repeat breaks off
            cursor.rewind()
            assert not cursor.is_new(*log[0])
        cursor.rewind()
        assert [each for each in log if cursor.is_new(*each)] == log[received:]


def test_gauges_are_split_off_without_changing_the_document():
    document = {"index": 4, "nodes": [{"name": "n1", "heard_s": 0.5}, {"name": "n2", "heard_s": None}]}
    state, values = split_gauges(document, ("index", "nodes.*.heard_s"))
    assert values == {"index": 4, "nodes.*.heard_s": [0.5, None]}
    assert state == {"index": None, "nodes": [{"name": "n1", "heard_s": None}, {"name": "n2", "heard_s": None}]}
    assert document["nodes"][0]["heard_s"] == 0.5


class Followed:
    """A document with an age, followed on a simulated clock."""

    def __init__(self, nursery):
        self.value, self.change_signal, self.outbox = 0, ChangeSignal(), Outbox()
        nursery.start_soon(follow_state, self._read, ("age_s",), self.change_signal, Feed(self.outbox, 1))

    async def _read(self):
        return {"value": self.value, "age_s": trio.current_time()}

    def change(self):
        self.value += 1
        self.change_signal.notify()

    async def receive(self, seconds):
        messages = []
        with trio.move_on_after(seconds):
            while True:
                await self.outbox.wait_for_message()
                messages.append(self.outbox.take())
        return messages


@asynccontextmanager
async def background():
    async with trio.open_nursery() as nursery:
        yield nursery
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_state_is_sent_at_once_but_at_most_four_times_a_second():
    async with background() as nursery:
        followed = Followed(nursery)
        assert [message["type"] for message in await followed.receive(5.4)] == ["data", "gauges", "gauges"]
        followed.change()
        assert [message["data"]["value"] for message in await followed.receive(0.01)] == [1]

        async def keep_changing():
            while True:
                followed.change()
                await trio.sleep(0.05)

        nursery.start_soon(keep_changing)
        assert len(await followed.receive(1.1)) == 4


@pytest.mark.autojump
async def test_a_slow_client_gets_only_the_newest_whole_document():
    async with background() as nursery:
        followed = Followed(nursery)
        for _ in range(3):
            followed.change()
            await trio.sleep(3)
        assert followed.outbox.take()["data"]["value"] == 3
        assert followed.outbox.take() is None


@pytest.mark.autojump
async def test_events_start_over_for_a_client_that_fell_behind_the_stored_ones():
    async with background() as nursery:
        log, outbox = EventLog(lambda: 1), Outbox()
        nursery.start_soon(follow_events, log, Feed(outbox, 1))

        async def batch_after(count):
            for _ in range(count):
                log.add("test", "")
            await outbox.wait_for_message()
            data = outbox.take()["data"]
            return data["reset"], sum(event["kind"] == "test" for event in data["events"])

        assert await batch_after(1) == (True, 1)
        assert await batch_after(2) == (False, 2)
        reset, count = await batch_after(EVENTS_KEPT + 1)
        assert reset and count >= EVENTS_KEPT - 1
