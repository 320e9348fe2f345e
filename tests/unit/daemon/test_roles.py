"""The advice about small meshes and part-time nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cli.commands.status import _copy, _tolerance
from consensus.ledger.records import PART_TIME_LEVEL, BootMark
from consensus.raft.messages import Configuration
from daemon.api.cluster.availability import needed_nodes
from daemon.cluster.roles import count_absences, has_battery, join_notice, size_warning, suggestion, tolerance_notice
from daemon.monitoring.alerts import findings, rules
from gossip.events import Observation
from tests.sim.identities import member

DAY_MS = 86_400_000


def node(name, *, part_time=False):
    made = member(name, may_vote=not part_time, boot=BootMark(bytes(16), 1, bytes(8)))
    return replace(made, trusted=True, seen_alive=True, feature_level=PART_TIME_LEVEL)


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ({"type": "Battery", "present": "1"}, True),
        ({"type": "Battery"}, True),
        ({"type": "Battery", "present": "0"}, False),
        ({"type": "Battery", "scope": "Device"}, False),
        ({"type": "Mains"}, False),
        ({"type": "UPS"}, False),
    ],
)
def test_only_a_battery_that_powers_the_machine_counts(tmp_path, attributes, expected):
    (tmp_path / "supply").mkdir()
    for name, value in attributes.items():
        (tmp_path / "supply" / name).write_text(value + "\n")
    assert has_battery(tmp_path) is expected
    assert not has_battery(tmp_path / "missing")


def test_an_absence_counts_once_and_only_for_a_week():
    days = [
        (0, "down"),
        (1, "alive"),
        (5, "suspected"),
        (5, "alive"),
        (6, "left"),
        (6, "down"),
        (7, "alive"),
        (8, "down"),
    ]
    history = [Observation(day * DAY_MS, kind, None, "", ()) for day, kind in days]
    assert count_absences(history, 9 * DAY_MS) == 2


def test_part_time_is_suggested_only_where_it_is_possible():
    assert "nodes set laptop --part-time" in suggestion("laptop", battery=True, absences=0, always_on=2)
    assert "both other nodes" in suggestion("laptop", battery=False, absences=3, always_on=3)
    assert not suggestion("laptop", battery=True, absences=9, always_on=1)
    assert not suggestion("server", battery=False, absences=2, always_on=2)


def test_only_always_on_nodes_count_towards_the_size_of_a_mesh():
    server, pi, vps, laptop = node("server"), node("pi"), node("vps"), node("laptop", part_time=True)
    assert size_warning([server]).startswith("only one node:")
    assert size_warning([server, laptop]).startswith("only one always-on node: writes are acknowledged with one copy")
    assert size_warning([server, pi, laptop]).startswith("only two always-on nodes:")
    assert size_warning([server, pi, vps, laptop]) == ""
    assert "nodes set pi --part-time" in join_notice([server, laptop, pi], pi.node_id)
    assert join_notice([server, pi, vps], vps.node_id) == ""
    assert "one copy" in join_notice([server, laptop], laptop.node_id)


@pytest.mark.parametrize(
    ("count", "expected"),
    [
        (2, "without a, the mesh tolerates no failure: new data is acknowledged when only b has it"),
        (3, "without a, the mesh tolerates no failure of its main node, which is b or c"),
        (4, ""),
        (5, "without a, the mesh tolerates the failure of one node instead of two"),
        (6, ""),
    ],
)
def test_a_removal_says_when_it_lowers_the_fault_tolerance(count, expected):
    members = [*map(node, "abcdef"[:count]), node("laptop", part_time=True)]
    assert tolerance_notice(members, members[0]) == expected
    assert tolerance_notice(members, members[-1]) == ""


def test_a_voter_or_relay_is_needed_if_any_group_would_lose_its_quorum():
    def group(voters):
        return Configuration(frozenset(voters), frozenset(), frozenset())

    assert needed_nodes([group("abc")], "abc", {}) == set()
    assert needed_nodes([group("abc"), group("bcd")], "abc", {}) == {"b", "c"}
    assert needed_nodes([group("abc")], "abcr", {"r": "bc"}) == {"r"}
    assert needed_nodes([group("abc")], "abcr", {"r": "c"}) == set()


@pytest.mark.parametrize("state", ["down", "unknown", "away", "left"])
def test_an_absent_part_time_node_raises_no_alert_and_keeps_none_open(state):
    seen = findings.Observation()
    rules.check_node(seen, rules.NodeFacts(node("laptop", part_time=True), state, None))
    assert not seen.found and not seen.unsure


def test_status_words_the_tolerance_and_the_lag():
    assert _tolerance({"can_lose": ["a", "b", "c"], "needs": [], "failures": 1}) == "any one of a, b, c"
    assert _tolerance({"can_lose": ["laptop"], "needs": ["server"], "failures": 0}) == "laptop; writes need server"
    current = {"name": "laptop", "is_connected": True, "behind_s": 0.0, "entries_behind": 0, "missing_chunks": 0}
    current |= {"stale_shards": 0, "is_full": False}
    assert _copy(current) == "laptop is up to date"
    assert _copy(current | {"missing_chunks": 2}) == "laptop is catching up (lacks 2 file chunks)"
    away = _copy(current | {"is_connected": False, "behind_s": 7200.0, "entries_behind": 41})
    assert away.startswith("laptop is away and 2") and away.endswith("behind (lacks 41 changes)")
