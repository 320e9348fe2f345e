"""The leader's steps for the managed PostgreSQL server, and the duties and configuration of its members."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.postgres_replication import after_step
from consensus.ledger.features.replica_sets import Member, Step
from mesh.errors import UsageError
from scheduler.postgres.archive import SEGMENT_BYTES
from scheduler.postgres.model import NOBODY, Report, duty_of
from scheduler.postgres.planner import Planner
from scheduler.postgres.settings import (
    SETTINGS,
    Machine,
    configuration,
    format_setting,
    parse_setting,
    startup_values,
)
from scheduler.replication.model import Host, Standing, State

SILENT = None
HUNG, BROKEN, STALLED = {"state": State.STARTING}, {"state": State.BROKEN}, {"is_streaming": False}
LEAVING, STOPPING, GONE = ({"standing": each} for each in (Standing.LEAVING, Standing.STOPPING, Standing.GONE))
UNSYNCED = {"in_sync": False}


def server_of(members, **changes):
    """Make a server from its members' nodes, such as "ab+c" for a primary, a standby and a joiner."""
    chain, _, joiner = members.partition("+")
    server = Server("s", "linux-64", (), tuple(Member(each, each, 5) for each in chain), origin=Origin.EXISTING)
    server = replace(server, joiner=Member(joiner, joiner, 5) if joiner else None, is_alone=len(chain) == 1)
    return replace(server, **{"in_sync": True, "is_star": True, **changes})


def first_step(members, nodes, reports=None, hosts=None, server=None, patience=1.0):
    """Return the first step, its node and its second, when all was well until these changes at second 0."""
    planner, made = Planner(lambda: "new", patience), server_of(members, **server or {})
    places = {node: Host(node, **(hosts or {}).get(node, {})) for node in nodes}
    for now in range(100):
        for node in nodes:
            is_primary, changes = node == members[0], (reports or {}).get(node, {})
            well = Report(node, State.RUNNING, 1, is_primary, is_primary, not is_primary, 1 << 30)
            if changes is not SILENT or now == 0:
                planner.observe(node, replace(well if node in members else Report(), **changes or {}), now)
        if (change := planner.plan(made, places, now)) is not None:
            return change.step, change.member.node, now
    return None


@pytest.mark.parametrize(
    ("members", "nodes", "reports", "server", "expected"),
    [
        ("abc", "abcd", {}, {}, None),
        ("abc", "abc", {"a": BROKEN}, {}, (Step.CUT_OFF, "a", 0)),
        ("abc", "abc", {"a": BROKEN}, UNSYNCED, None),
        ("abc", "abc", {"a": SILENT, "b": SILENT}, {}, None),
        ("ab", "ab", {"a": HUNG}, {}, None),
        ("abc", "abc", {"b": BROKEN}, {}, (Step.REMOVE, "b", 0)),
        ("abc", "abc", {"b": HUNG, "c": HUNG}, {}, None),
        ("abc", "abc", {"c": SILENT}, {}, None),
        ("abc", "abcd", {"c": SILENT}, {}, (Step.REMOVE, "c", 64)),
        ("ab", "ab", {"b": SILENT}, {}, None),
        ("a", "ab", {}, {}, (Step.COPY, "b", 0)),
        ("a", "abc", {"b": {"unfit": "no sandbox"}, "c": {"is_disk_full": True}}, {}, None),
        ("a+b", "ab", {}, {}, (Step.ADMIT, "b", 0)),
        ("a+b", "ab", {"b": {"position": 0}}, {}, None),
        ("a+b", "ab", {"b": BROKEN}, {}, (Step.REMOVE, "b", 0)),
        ("a", "a", {}, {"is_alone": False}, (Step.RUN_ALONE, "a", 0)),
        ("a", "ab", {"a": SILENT}, {"origin": Origin.EMPTY}, (Step.RELOCATE, "b", 10)),
    ],
)
def test_steps_after_failures(members, nodes, reports, server, expected):
    assert first_step(members, nodes, reports, server=server) == expected


@pytest.mark.parametrize(
    ("members", "hosts", "expected"),
    [
        ("abc", {"a": STOPPING}, (Step.HAND_OVER, "b", 0)),
        ("abc", {"b": STOPPING}, None),
        ("abc", {"c": STOPPING}, None),
        ("abc", {"c": LEAVING}, (Step.REMOVE, "c", 0)),
        ("ab", {"a": LEAVING}, (Step.COPY, "c", 0)),
        ("ab", {"a": LEAVING, "c": GONE}, (Step.HAND_OVER, "b", 0)),
        ("ab", {"a": STOPPING, "c": GONE}, None),
        ("ab", {"b": LEAVING, "c": GONE}, (Step.REMOVE, "b", 0)),
        ("ab", {"a": GONE, "c": GONE}, (Step.CUT_OFF, "a", 0)),
        ("abc", {"a": {"memory_index": 6}}, (Step.CUT_OFF, "a", 0)),
        ("abc", {"b": {"memory_index": 6}}, (Step.REMOVE, "b", 0)),
        ("a+b", {"a": {"memory_index": 6}}, (Step.REMOVE, "b", 0)),
        ("a", {"a": {"zone": "x"}, "b": {"zone": "x"}}, (Step.COPY, "c", 0)),
        ("a", {"b": {"is_durable": False}, "c": STOPPING}, None),
    ],
)
def test_steps_after_changes_of_the_nodes(members, hosts, expected):
    assert first_step(members, "abc", hosts=hosts) == expected


REJOINING, CUT_OFF = {"is_rejoining": True}, {"is_cut_off": True}
HANDING_OVER, HANDED_OVER = {"successor": "c"}, CUT_OFF | {"successor": "c"}
DEPARTING, STOPPED = {"departure": "it is stopping"}, {"state": State.STOPPED}


def ending(position, timeline=1, **changes):
    return {"wal_end": (timeline, position), **changes}


@pytest.mark.parametrize(
    ("members", "nodes", "reports", "server", "expected"),
    [
        ("abc", "abc", {"a": SILENT}, {}, (Step.CUT_OFF, "a", 4)),
        ("abc", "abc", {"a": HUNG}, {}, (Step.CUT_OFF, "a", 10)),
        ("abc", "abc", {"a": HUNG | {"has_failed": True}}, {}, (Step.CUT_OFF, "a", 0)),
        ("abc", "abc", {"a": {"has_failed": True}}, {}, (Step.CUT_OFF, "a", 0)),
        ("abc", "abc", {"a": SILENT}, UNSYNCED, None),
        ("abc", "abcd", {"a": SILENT, "c": SILENT}, {}, None),
        ("abc", "abc", {"a": BROKEN, "c": BROKEN}, {}, None),
        ("abc", "abc", {"b": SILENT}, {}, None),
        ("abc", "abcd", {"b": SILENT}, {}, (Step.REMOVE, "b", 64)),
        ("abc", "abcd", {"b": HUNG, "c": HUNG}, {}, (Step.REMOVE, "c", 20)),
        # A single replica needs a full copy before it can serve.
        ("ab", "ab", {"a": SILENT}, {}, None),
        ("ab+c", "abc", {"a": SILENT, "c": STALLED}, {}, (Step.CUT_OFF, "a", 60)),
        ("ab+c", "abc", {"c": {"state": State.DIVERGED}}, REJOINING, None),
        ("ab+c", "abc", {"b": HUNG, "c": {"state": State.DIVERGED}}, REJOINING, (Step.REMOVE, "c", 10)),
        ("ab+c", "abc", {"a": {"is_primary": False}, "b": STALLED, "c": {"state": State.DIVERGED}}, REJOINING, None),
        ("abc", "abc", {"a": DEPARTING}, {}, (Step.HAND_OVER, "b", 0)),
        ("abc", "abc", {"a": DEPARTING, "b": {"position": 0}}, {}, None),
        ("abc", "abc", {"a": DEPARTING, "c": DEPARTING}, {}, None),
        ("abc", "abc", {"c": {"damaged": ("a",)}}, {}, (Step.HAND_OVER, "b", 0)),
        ("abc", "abc", {"c": {"damaged": ("b",)}}, {}, (Step.REMOVE, "b", 0)),
        ("abc", "abc", {"c": {"damaged": ("b",)} | STALLED}, {}, None),
        ("abc", "abc", {}, HANDING_OVER, (Step.RESUME, "a", 20)),
        ("abc", "abc", {"a": HUNG}, HANDING_OVER, (Step.CUT_OFF, "a", 10)),
        ("abc", "abcd", {"b": {"is_disk_full": True}}, {}, (Step.REMOVE, "b", 60)),
        ("abc", "abc", {"a": STOPPED | {"is_disk_full": True}}, HANDING_OVER, (Step.CUT_OFF, "a", 0)),
        ("abc", "abc", {"a": STOPPED}, HANDING_OVER, (Step.RESUME, "a", 0)),
        ("abc", "abc", {"a": ending(9, **STOPPED)}, HANDING_OVER, (Step.CUT_OFF, "a", 0)),
        (
            "abc",
            "abc",
            {"a": ending(9, **STOPPED), "b": ending(9), "c": ending(9)},
            HANDED_OVER,
            (Step.PROMOTE, "c", 0),
        ),
        ("abc", "abc", {"a": ending(9, **STOPPED), "b": ending(9), "c": HUNG}, HANDED_OVER, (Step.PROMOTE, "b", 2)),
        ("abc", "abc", {"a": ending(9, **STOPPED), "b": ending(8), "c": ending(8)}, HANDED_OVER, (Step.RESUME, "a", 3)),
        ("abc", "abc", {"a": BROKEN, "b": ending(8), "c": ending(9)}, CUT_OFF, (Step.PROMOTE, "c", 0)),
        ("abc", "abc", {"a": BROKEN, "b": ending(8, 2), "c": ending(9)}, CUT_OFF, (Step.PROMOTE, "b", 0)),
        ("abc", "abc", {"a": BROKEN, "b": ending(9), "c": ending(9, epoch=0)}, CUT_OFF, None),
        ("abc", "abc", {"a": STOPPED, "b": ending(9), "c": HUNG}, CUT_OFF, (Step.RESUME, "a", 3)),
    ],
)
def test_the_steps_of_a_star(members, nodes, reports, server, expected):
    assert first_step(members, nodes, reports, server=server) == expected


@pytest.mark.parametrize(
    ("primary", "replicas", "expected"),
    [
        (160, (ending(SEGMENT_BYTES), ending(SEGMENT_BYTES)), (Step.PROMOTE, "c", 0)),
        (160, (ending(SEGMENT_BYTES), ending(9)), (Step.PROMOTE, "b", 0)),
        (160, (ending(SEGMENT_BYTES - 8), ending(9)), (Step.RESUME, "a", 3)),
        (160, (ending(SEGMENT_BYTES), HUNG), (Step.RESUME, "a", 3)),
        (200, (ending(SEGMENT_BYTES), ending(SEGMENT_BYTES)), (Step.RESUME, "a", 3)),
    ],
)
def test_a_hand_over_needs_every_commit_but_not_the_padding_and_the_last_checkpoint(primary, replicas, expected):
    reports = {"a": ending(SEGMENT_BYTES + primary, **STOPPED), "b": replicas[0], "c": replicas[1]}
    assert first_step("abc", "abc", reports, server=HANDED_OVER) == expected


@pytest.mark.parametrize(("given_up", "second"), [(CUT_OFF, 4), (HANDING_OVER, 33)])
def test_only_a_hand_over_that_was_given_up_delays_the_next(given_up, second):
    planner, hosts = Planner(lambda: "new"), {node: Host(node) for node in "abc"}
    for now in range(second + 1):
        for node in "abc":
            report = Report(node, State.RUNNING, 1, node == "a", node == "a", node != "a")
            planner.observe(node, replace(report, **(STOPPED if now < 4 else DEPARTING) if node == "a" else {}), now)
        change = planner.plan(server_of("abc", **(given_up if now < 4 else {})), hosts, now)
        assert now < 4 or (change and change.step) == (Step.HAND_OVER if now == second else None)


def test_failovers_that_a_replica_blocks_leave_the_primary_more_and_more_time_to_recover():
    planner, hosts = Planner(lambda: "new"), {node: Host(node) for node in "abc"}
    server, steps = server_of("abc"), []
    for now in range(300):
        planner.observe("a", Report("a", State.STOPPED if server.is_held else State.STARTING, server.epoch), now)
        planner.observe("b", Report("b", State.RUNNING, server.epoch, **ending(9)), now)
        planner.observe("c", Report("c", State.RUNNING, server.epoch), now)  # it never says where its WAL ends
        if change := planner.plan(server, hosts, now):
            server = after_step(server, change, 9)
            steps.append((change.step, now))
    pauses = [(second[0], second[1] - first[1]) for first, second in pairwise(steps) if first[0] is Step.RESUME]
    assert pauses == [(Step.CUT_OFF, 30), (Step.CUT_OFF, 60), (Step.CUT_OFF, 120)]


def test_in_a_star_either_replica_acknowledges_and_none_streams_while_they_are_cut_off():
    server = server_of("abc")
    assert duty_of(server, "a").standby_name == "ANY 1 (member_b, member_c)"
    assert [duty_of(server, each).upstream for each in "bc"] == [server.primary] * 2
    duties = [duty_of(server_of("abc", **CUT_OFF), each) for each in "abc"]
    assert [(each.upstream, each.followers) for each in duties] == [(None, ())] * 3
    assert duty_of(server_of("ab+c"), "a").standby_name == "member_b"


def test_the_members_of_a_stored_chain_stream_in_a_row_until_it_is_converted():
    server = server_of("abc", is_star=False)
    assert duty_of(server, "a").standby_name == "member_b"
    assert [duty_of(server, each).upstream.id for each in "bc"] == ["a", "b"]
    assert first_step("abc", "abc", {"a": BROKEN}, server={"is_star": False}) == (Step.CONVERT, "a", 0)


def test_a_patient_leader_waits_longer():
    assert first_step("abc", "abc", {"a": SILENT}, patience=3.0) == (Step.CUT_OFF, "a", 11)


def test_only_a_primary_that_runs_alone_waits_for_no_standby():
    def names(server):
        return [duty_of(server, each.id).standby_name for each in server.members]

    assert names(server_of("abc")) == ["ANY 1 (member_b, member_c)", NOBODY, NOBODY]
    assert names(server_of("a+b")) == ["", NOBODY]
    assert names(server_of("a+b", is_alone=False)) == [NOBODY, NOBODY]
    duty = duty_of(server_of("ab+c"), "b")
    assert (duty.upstream.id, duty.followers[0].id, duty_of(server_of("ab"), "c")) == ("a", "c", None)


@pytest.mark.parametrize(
    ("name", "text", "shown"),
    [("work_mem", " 2048 kb", "2MB"), ("lock_timeout", "60000", "1min"), ("log_min_duration_statement", "-1", "-1")],
)
def test_settings_are_read_as_postgresql_writes_them(name, text, shown):
    assert format_setting(name, parse_setting(name, text)) == shown


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("synchronous_commit", "off", "cannot change the setting"),
        ("work_mem", "64", "invalid value"),
        ("work_mem", "4MB'\nfsync = 'off", "invalid value"),
        ("max_connections", "9", "must be from 10 to 500"),
    ],
)
def test_invalid_settings_are_refused(name, text, message):
    with pytest.raises(UsageError, match=message):
        parse_setting(name, text)


def test_every_default_is_within_its_range():
    for name, setting in SETTINGS.items():
        assert parse_setting(name, format_setting(name, setting.default)) == setting.default


def test_a_standby_allows_as_many_connections_as_the_primary_ever_did_and_fits_its_memory():
    chosen = (("max_connections", 50), ("shared_buffers", 8 << 20))
    server = server_of("ab", settings=chosen, peaks=(("max_connections", 300),))
    for each, connections, name in zip(server.chain, (70, 320), ("member_b", NOBODY), strict=True):
        duty = duty_of(server, each.id)
        text = configuration(server, each, duty, startup_values(server, duty.is_primary), Machine(1 << 30, 5432))
        assert set(text.splitlines()) >= {
            f"max_connections = '{connections}'",
            f"synchronous_standby_names = '{name}'",
            "shared_buffers = '512MB'",
            "restart_after_crash = 'off'",
        }
