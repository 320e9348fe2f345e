"""The endurance run's checker, schedule and figures."""

import itertools
import random

import pytest

from bench.endurance.clients import Request
from bench.endurance.faults import FAULTS, rounds
from bench.endurance.history import Change, Entry, History
from bench.endurance.report import longest_pause, slope_per_hour

NEVER, DONE, UNKNOWN, REFUSED = Change(), Change(1, 2), Change(1), Change(1, refused=True)
CONCURRENT, LATER = Change(9, 11), Change(21, 22)


@pytest.mark.parametrize(
    ("write", "removal", "allowed"),
    [
        (DONE, NEVER, {1}),
        (UNKNOWN, NEVER, {0, 1}),
        (CONCURRENT, NEVER, {0, 1}),
        (REFUSED, NEVER, {0}),
        (LATER, NEVER, {0}),
        (DONE, DONE, {0}),
        (DONE, UNKNOWN, {0, 1}),
        (DONE, CONCURRENT, {0, 1}),
        (DONE, REFUSED, {1}),
        (DONE, LATER, {1}),
    ],
)
def test_a_read_may_find_only_the_copies_that_the_responses_allow(write, removal, allowed):
    history = History({7: Entry("value", write, removal)})
    assert {copies for copies in range(3) if not history.check_all([(7, "value")] * copies, 10, 20)} == allowed


def test_a_wrong_value_and_an_unknown_key_are_reported():
    assert History({7: Entry("value", UNKNOWN)}).check_all([(7, "val"), (8, "other")], 10, 20) == [
        "key 7 has ['val'] instead of 'value'",
        "key 8 exists, but its write was refused or not yet sent",
    ]


def test_the_schedule_has_every_fault_and_pairs_only_those_of_different_nodes():
    first = list(itertools.islice(rounds(random.Random(1)), len(FAULTS)))
    assert {each.faults[0] for each in first} == set(FAULTS)
    pairs = [each.faults for each in first if len(each.faults) == 2]
    assert pairs and all(one.node != other.node for one, other in pairs)


def test_a_pause_lasts_through_failed_writes_and_reads_until_the_end():
    def request(operation, at, error=""):
        return Request("store", operation, 0, "n1", True, at, at, error)

    requests = [request("write", 0), request("write", 2, "timeout"), request("read", 3), request("write", 5)]
    assert longest_pause(requests) == 5
    assert longest_pause([*requests, request("write", 12, "timeout")]) == 7


def test_a_slope_leaves_out_the_warm_up_and_needs_a_long_run():
    points = [(60 * minute, min(minute, 30) * 10 + minute / 20) for minute in range(61)]
    assert slope_per_hour(points) == pytest.approx(3.0)
    assert slope_per_hour(points[:10]) is None
