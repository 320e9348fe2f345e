"""The state machine of a remote's keeper, and its inventory."""

from __future__ import annotations

import random
from collections.abc import Collection

import pytest
from hypothesis import given
from hypothesis import strategies as st

from storage.chunks.chunks import name_of
from storage.maintenance import remote_inventory, remote_plan
from storage.maintenance.remote_inventory import Inventory
from storage.maintenance.remote_plan import DELETE_WITHIN_S, RETRY_AFTER_S_MAX, Action, Backoff, RemotePlan, Step

NAMES = [name_of(bytes([number])) for number in range(8)]
A, B, C = NAMES[:3]
SWEEP_S = 3600


def started(held: Collection[bytes], needed: Collection[bytes], cap_bytes: int = 1000) -> RemotePlan:
    """Return a plan that has listed chunks of 10 bytes, scanned and marked, at time 0."""
    plan = RemotePlan(cap_bytes, SWEEP_S, random.Random(1))
    assert plan.next(0).action is Action.LIST
    plan.begin_listing()
    plan.add_listed((name, 10) for name in held)
    plan.end_listing(0)
    scan(plan, needed, 0)
    mark(plan, needed, 0)
    return plan


def scan(plan: RemotePlan, needed: Collection[bytes], now: float) -> None:
    assert plan.next(now).action is Action.SCAN
    plan.begin_scan()
    for name in needed:
        plan.add_needed(name)
    plan.end_scan(now, now, is_complete=True)


def mark(plan: RemotePlan, needed: Collection[bytes], now: float) -> None:
    assert plan.next(now).action is Action.MARK
    list(plan.mark(needed, now, now))


def doomed(plan: RemotePlan, now: float) -> tuple[bytes, ...]:
    step = plan.next(now)
    return step.names if step.action is Action.DELETE else ()


@given(st.lists(st.tuples(st.sampled_from([*NAMES, bytes(32)]), st.none() | st.integers(0, 9), st.integers(0, 1))))
def test_the_inventory_behaves_like_a_dict(changes: list[tuple[bytes, int | None, int]]) -> None:
    inventory, model = Inventory(), {}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(remote_inventory, "_SHARDS", 1)
        for name, size, marked in changes:
            if size is None:
                inventory.remove(name)
                model.pop(name, None)
            else:
                inventory.put(name, size, marked)
                model[name] = size, marked
            assert inventory.get(name) == model.get(name)
    assert {name: (size, marked) for page in inventory.pages() for name, size, marked in page} == model
    totals = len(model), sum(size for size, _ in model.values()), sum(marked for _, marked in model.values())
    assert (len(inventory), inventory.size_bytes, inventory.marked) == totals


def test_missing_chunks_are_copied_once_in_the_order_of_the_index() -> None:
    plan = started([B], [C, B, A, C])
    assert (plan.next(0), plan.waiting) == (Step(Action.COPY, (C, A)), 2)


def test_copies_in_flight_count_against_the_cap() -> None:
    plan = started([A], NAMES, cap_bytes=25)
    assert plan.reserve(B, 10) and not plan.reserve(C, 10)
    plan.end_copy(B, 10, 0, is_stored=True)
    assert plan.is_capped and plan.next(0).action is not Action.COPY
    plan.set_cap(30)
    assert plan.next(0).names[0] == C and plan.reserve(C, 10)


def test_the_number_of_chunks_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_plan, "CHUNKS_MAX", remote_plan.BATCH + 1)
    assert started([A], NAMES).reserve(C, 1) and not started([A, B], NAMES).reserve(C, 1)


def test_a_full_queue_is_refilled_by_another_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_plan, "QUEUE_MAX", 1)
    plan = started([], [A, B, C])
    assert (plan.next(0).names, plan.waiting) == ((A,), 3)
    assert plan.reserve(A, 10)
    plan.end_copy(A, 10, 0, is_stored=True)
    scan(plan, [A, B, C], 0)
    assert (plan.next(0).names, plan.waiting) == ((B,), 2)


def test_a_chunk_is_deleted_after_two_scans_that_are_the_delay_apart() -> None:
    plan = started([A, B], [A])
    plan.index_changed()
    scan(plan, [A], SWEEP_S / 2)
    mark(plan, [A], SWEEP_S / 2)
    assert doomed(plan, SWEEP_S) == ()
    mark(plan, [A], SWEEP_S + 1)
    assert doomed(plan, SWEEP_S + 1) == (B,)


def test_the_delay_begins_again_for_a_chunk_that_was_needed_in_between() -> None:
    plan = started([A], [])
    plan.index_changed()
    scan(plan, [A], 10)
    mark(plan, [], SWEEP_S + 1)
    assert doomed(plan, SWEEP_S + 1) == ()


@pytest.mark.parametrize("event", ["needed again", "expired", "request failed", "scan failed"])
def test_a_decision_to_delete_is_dropped(event: str) -> None:
    plan, now = started([A], []), SWEEP_S + 1.0
    mark(plan, [], now)
    assert doomed(plan, now) == (A,)
    if event == "needed again":
        plan.index_changed()
        scan(plan, [A], now)
    elif event == "request failed":
        plan.failed(now)
    elif event == "scan failed":
        plan.mark_failed(now)
    assert doomed(plan, now + (DELETE_WITHIN_S if event == "expired" else 10)) == ()


def test_nothing_is_deleted_while_the_listing_fails() -> None:
    plan, now = started([A], []), 2.0 * remote_plan.LIST_EVERY_S
    for _ in range(20):
        assert plan.next(now).action is Action.LIST
        plan.begin_listing()
        plan.failed(now)
        waiting = plan.next(now)
        assert waiting.action is Action.WAIT and waiting.until > now
        now = waiting.until
    assert plan.inventory.get(A)


def test_backoff_doubles_up_to_a_limit_and_counts_concurrent_failures_once() -> None:
    backoff, now, pauses = Backoff(), 0.0, []
    for _ in range(11):
        backoff.fail(now)
        backoff.fail(now)
        backoff.succeed(now)
        pauses.append(backoff.until - now)
        now = backoff.until
    assert pauses == [2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900]
    backoff.fail(now, retry_after_s=1e18)
    assert backoff.until == now + RETRY_AFTER_S_MAX


def test_a_chunk_that_always_fails_does_not_hold_up_the_others() -> None:
    plan = started([], [A, B])
    assert plan.reserve(A, 10)
    plan.end_copy(A, 10, 0, is_stored=False)
    plan.failed(0)
    assert plan.next(2) == Step(Action.COPY, (B,))


def test_a_chunk_that_the_listing_hid_can_be_read_and_causes_a_new_listing() -> None:
    plan = started([], [])
    assert sum(plan.may_have(A, 1) for _ in range(100)) == remote_plan.UNLISTED_READS
    assert plan.may_have(A, 2 + remote_plan.UNLISTED_EVERY_S)
    plan.was_read(A, 4000, is_intact=True)
    assert all(plan.may_have(B, 4000) for _ in range(100))
    assert plan.next(4000).action is Action.LIST
