"""The queue's bounds, batches and retry rules, and the daemon's accounts, in virtual time."""

from __future__ import annotations

import random
from math import inf

import pytest

from daemon.monitoring.export.accounts import FAILING_S, REASONS, RECENT_S, Account, Progress
from daemon.monitoring.export.lanes import deliver
from daemon.monitoring.export.send_queue import (
    AGE_MAX_S,
    BATCH_BYTES_MAX,
    BYTES_MAX,
    ITEMS_MAX,
    LINGER_S,
    PROBE_S,
    SendQueue,
)
from daemon.monitoring.export.sinks.base import Delivery
from tests.tiers import sized


class Rig:
    """A queue of consecutive numbers, with a clock and an account that is checked after every step."""

    def __init__(self, batch_items: int = 10, seed: int = 0) -> None:
        self.queue = SendQueue[int](batch_items, random.Random(seed))
        self.account = Account()
        self.now = 0.0

    def put(self, count: int, size: int = 100) -> None:
        first = self.account.produced
        self.account.apply(Progress(produced=count), self.now, 0)
        self.queue.put([(number, size) for number in range(first, first + count)], self.now)
        self.check()

    def take(self) -> list[int]:
        self.now = max(self.now, self.queue.next_deadline())
        batch = self.queue.take_batch(self.now)
        self.check()
        return batch

    def settle(self, delivery: Delivery) -> None:
        self.queue.settle(delivery, self.now)
        self.check()

    def fail(self, **details: object) -> float:
        """Fail the next batch whole, and return the wait that follows."""
        self.settle(Delivery(retry=tuple(range(len(self.take()))), error="down", **details))
        return self.queue.next_deadline() - self.now

    def check(self) -> None:
        self.account.apply(self.queue.take_output(), self.now, 0)
        assert self.account.queued == len(self.queue) <= ITEMS_MAX
        assert 0 <= self.queue.size_bytes <= BYTES_MAX and bool(self.queue.size_bytes) == bool(self.queue)
        assert set(self.account.dropped) <= set(REASONS)


def test_a_batch_leaves_when_it_is_full_or_has_lingered_and_only_one_is_in_flight() -> None:
    rig = Rig()
    assert rig.queue.next_deadline() == inf
    rig.put(9)
    assert rig.queue.take_batch(LINGER_S - 0.01) == []
    rig.put(3)
    assert (rig.take(), rig.now) == (list(range(10)), 0)
    assert rig.queue.take_batch(100) == [] and rig.queue.next_deadline() == inf
    rig.settle(Delivery())
    assert (rig.take(), rig.now) == ([10, 11], LINGER_S)


def test_a_batch_is_bounded_in_bytes_and_a_larger_item_is_dropped() -> None:
    rig = Rig()
    rig.put(1, BATCH_BYTES_MAX + 1)
    rig.put(5, BATCH_BYTES_MAX // 2)
    assert (rig.take(), rig.now, rig.account.dropped) == ([1, 2], 0, {"too-large": 1})


@pytest.mark.parametrize(("size", "room"), [(1, ITEMS_MAX), (BYTES_MAX // 100, 100)])
def test_a_full_queue_drops_its_oldest_items_but_not_those_in_flight(size: int, room: int) -> None:
    rig = Rig(batch_items=2)
    rig.put(2, size)
    assert rig.take() == [0, 1]
    rig.put(room + 5, size)
    assert rig.account.dropped == {"queue-full": 7}
    rig.settle(Delivery(retry=(1,)))
    assert rig.take() == [1, 9]


def test_the_backoff_doubles_to_a_minute_with_full_jitter_and_ends_with_a_success() -> None:
    waits = []
    for seed in range(200):
        rig = Rig(seed=seed)
        rig.put(20)
        waits.append([rig.fail() for _ in range(9)])
        rig.take()
        rig.settle(Delivery())
        assert rig.fail() <= 1 and rig.account.retries == 10
    for ceiling, seen in zip((1, 2, 4, 8, 16, 32, 60, 60, 60), zip(*waits, strict=True), strict=True):
        assert 0 <= min(seen) < 0.1 * ceiling and 0.9 * ceiling < max(seen) <= ceiling


@pytest.mark.parametrize(("asked_s", "wait_s"), [(30, 30), (86_400, 300), (inf, 300)])
def test_retry_after_is_the_shortest_wait_up_to_five_minutes(asked_s: float, wait_s: float) -> None:
    rig = Rig()
    rig.put(10)
    assert rig.fail(retry_after_s=asked_s) == wait_s
    rig.put(100)
    assert rig.queue.take_batch(wait_s - 1) == []


def test_wrong_credentials_are_probed_every_five_minutes_unless_they_are_known_to_work() -> None:
    rig = Rig()
    rig.put(10)
    assert [rig.fail(is_misconfigured=True) for _ in range(2)] == [PROBE_S, PROBE_S]
    rig.queue.retry_now()
    assert (rig.take(), rig.now) == (list(range(10)), PROBE_S)


def test_items_expire_after_fifteen_minutes() -> None:
    rig = Rig()
    rig.put(3)
    rig.now = 100
    rig.put(2)
    while batch := rig.take():
        rig.settle(Delivery(retry=tuple(range(len(batch))), retry_after_s=290))
    assert (rig.now, rig.account.dropped, rig.account.queued) == (AGE_MAX_S, {"expired": 3}, 2)


def test_a_partial_result_retries_only_what_it_names() -> None:
    rig = Rig()
    rig.put(10)
    rig.take()
    rig.settle(Delivery(rejected=3, retry=(7, 2, 2, 99), error="some failed"))
    assert (rig.account.sent, rig.account.dropped, rig.account.error) == (5, {"rejected": 3}, "some failed")
    assert rig.take() == [2, 7] and not rig.account.is_failing


def test_a_batch_that_is_too_large_is_halved_until_only_the_culprit_is_dropped() -> None:
    rig, sizes = Rig(batch_items=16), []
    rig.put(400)
    while rig.queue:
        sizes.append(len(batch := rig.take()))
        rig.settle(Delivery(is_too_large=0 in batch))
    assert sizes[:5] == [16, 8, 4, 2, 1] and 16 in sizes[5:]
    assert (rig.account.sent, rig.account.dropped) == (399, {"too-large": 1})


def test_a_flush_ignores_the_backoff_and_gives_up_at_the_first_failure() -> None:
    rig = Rig()
    rig.put(25)
    rig.fail(retry_after_s=200)
    rig.queue.flush()
    assert (len(rig.take()), rig.now) == (10, 0)
    rig.settle(Delivery())
    assert rig.fail() == inf
    assert (rig.account.sent, rig.account.dropped) == (10, {"process-ended": 15})


@pytest.mark.parametrize("seed", range(sized(3, full=100)))
def test_whatever_the_destination_does_no_item_is_lost_uncounted_or_sent_twice(seed: int) -> None:
    rig, rng, stored = Rig(batch_items=300, seed=seed), random.Random(seed), []
    for step in range(10_000):
        if step < 60:
            rig.put(rng.choice((1, 50, 2000)), rng.choice((10, 300, 5000)))
        elif not rig.queue:
            break
        if not (batch := rig.take()):
            continue
        rig.now += rng.uniform(0, 10)
        fates = rng.choices("srx", rng.choice(((1, 0, 0), (0, 1, 0), (0, 0, 1), (8, 1, 1))), k=len(batch))
        if rng.random() < 0.1:
            rig.settle(Delivery(is_too_large=True))
            continue
        stored += [item for item, fate in zip(batch, fates, strict=True) if fate == "s"]
        retry = tuple(position for position, fate in enumerate(fates) if fate == "r")
        rig.settle(Delivery(fates.count("x"), retry, rng.choice((0, 0, 20)), False, bool(retry) and rng.random() < 0.1))
    assert len(set(stored)) == len(stored) == rig.account.sent > 0
    assert rig.account.sent + rig.account.dropped.total() == rig.account.produced


def test_a_warning_needs_a_minute_of_failure_and_ends_with_a_success_or_with_silence() -> None:
    account = Account()
    account.apply(Progress(produced=2, error="down"), 10, 0)
    assert (account.failing_s(9 + FAILING_S), account.failing_s(10 + FAILING_S)) == (0, FAILING_S)
    account.apply(Progress(sent=1), 500, 0)
    assert account.failing_s(1000) == 0 and account.error == "down"
    account.apply(Progress(dropped={"rejected": 1}, error="bad"), 1000, 0)
    assert account.failing_s(999 + RECENT_S) and not account.failing_s(1000 + RECENT_S)


def test_log_lines_that_are_still_on_disk_are_not_dropped_with_their_process() -> None:
    account = Account()
    for progress in (Progress(12, on_disk=10, dropped={"log-rotated": 2}), Progress(produced=3), Progress(sent=4)):
        account.apply(progress, 0, 0)
    account.write_off("killed", 0, 0)
    assert (account.produced, account.sent, account.queued) == (9, 4, 0)
    assert account.dropped == {"log-rotated": 2, "process-ended": 3}


class ScriptedSink:
    items_max = 4

    def __init__(self, *script: Delivery | Exception) -> None:
        self.script = list(script)
        self.batches: list[str] = []

    def send(self, batch: str) -> Delivery:
        self.batches.append(batch)
        if isinstance(result := self.script.pop(0), Exception):
            raise result
        return result


def test_an_attempt_sends_batches_in_order_until_one_must_be_retried() -> None:
    sink = ScriptedSink(Delivery(is_too_large=True), Delivery(rejected=1), Delivery(retry=(1,), error="busy"))
    assert deliver(sink, "abcdef", inf) == Delivery(rejected=1, retry=(3, 4, 5), error="busy")
    assert sink.batches == ["abcd", "ab", "cd"]


def test_a_bug_in_a_sink_is_reported_without_its_message() -> None:
    delivery = deliver(ScriptedSink(ValueError("the-token")), "ab", inf)
    assert delivery.rejected == 2 and "ValueError" in delivery.error and "the-token" not in delivery.error
