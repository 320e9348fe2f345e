"""What users are told about the managed server, about nodes that leave it, and about a forced recovery."""

from dataclasses import replace

import pytest

from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import Keep, Member, Retired
from consensus.ledger.main_node import Pair
from daemon.monitoring.alerts.findings import Observation
from daemon.monitoring.alerts.postgres_rules import check_postgres
from scheduler.postgres.departures import (
    drain_pending,
    drain_warnings,
    removal_obstacle,
    restart_pending,
    stop_cost,
    stop_obstacle,
    stop_pending,
    stop_warning,
)
from scheduler.postgres.health import Health
from scheduler.postgres.model import IndexPhase, IndexState, Report
from scheduler.postgres.recovery import sources, why_not_needed
from scheduler.replication.model import Host, Standing, State

FILES = (LockedFile("linux-64/postgresql-18.1-h0.conda", b"", 1),)
BROKEN = {"state": State.BROKEN, "problem": "its data directory is missing"}


def health(copies=3, nodes=None, *, silent="", in_sync=True, standings=(), **changes):
    """Describe a working server on the nodes a, b and c, with changes to the reports of some."""
    names = "abcd"[: nodes or copies]
    chain = tuple(Member(name, name) for name in names[:copies])
    server = Server("s", "linux-64", FILES, chain, in_sync=in_sync, is_alone=copies == 1, origin=Origin.EXISTING)
    server = replace(server, is_star=True)
    reports = dict.fromkeys(names, Report())
    reports |= {each.id: Report(each.id, State.RUNNING, is_streaming=True) for each in chain}
    reports["a"] = Report("a", State.RUNNING, is_primary=True, is_serving="state" not in changes.get("a", {}))
    reports = {name: replace(each, **changes.get(name, {})) for name, each in reports.items() if name not in silent}
    return Health(server, {name: Host(name, dict(standings).get(name, Standing.STAYING)) for name in names}, reports)


@pytest.mark.parametrize(
    ("state", "says", "problems"),
    [
        (health(1), "a single copy, on a", []),
        (health(2), "there is no failover: add a third node", []),
        (health(3), "failover is automatic", []),
        (health(1, 2), "a single copy", ["postgres-standby standby"]),
        (health(silent="c"), "no failover: the spare on c does not answer", ["postgres-standby spare"]),
        (health(2, silent="b"), "waiting, because the standby on b does not answer; start", ["postgres-down writes"]),
        (health(silent="b"), "no failover: the standby on b does not answer", ["postgres-standby spare"]),
        (
            health(silent="a", b={"problem": "cannot replicate"}),
            "b or the spare on c takes over",
            ["postgres-down primary"],
        ),
        (health(silent="a", in_sync=False), "run `freecloud nodes replace a`", ["postgres-down primary"]),
        (health(2, silent="a"), "without loss by `freecloud nodes drain a`", ["postgres-down primary"]),
        (health(2, b={"is_streaming": False}), "they resume when b streams", ["postgres-down writes"]),
        (health(2, 3, silent="a"), "the standby on b takes over", ["postgres-down primary"]),
        (health(1, a=BROKEN), "is broken; its data directory is missing", ["postgres-down primary"]),
        (health(c=BROKEN), "the spare on c is broken", ["postgres-standby spare", "postgres-member c"]),
        (health(a={"is_disk_full": True}), "read-only", ["postgres-disk-full a"]),
        (health(a={"position": 1 << 30}, b={"replayed": 1 << 30}), "automatic", ["postgres-lag c"]),
        (health(a={"archive_problem": "no room"}), "automatic", ["postgres-archive a"]),
        (health(a={"archive_lag_s": 601}), "automatic", ["postgres-archive a"]),
        (health(2, 3, c={"unfit": "it has no sandbox"}), "add a third node", []),
        (health(2, 3, standings={"c": Standing.LEAVING}), "add a third node", []),
    ],
)
def test_the_guarantee_and_the_problems_follow_the_members(state, says, problems):
    assert says in state.guarantee()
    assert [f"{each.code} {each.subject}" for each in state.problems()] == problems


@pytest.mark.parametrize(
    ("state", "says", "needed"),
    [
        (health(), "every commit is on a and on b or c, and failover is automatic", ""),
        (health(silent="b"), "is on a and c, but writes wait while either is down, and there is no failover", "ac"),
        (health(silent="bc"), "the standby on b does not answer and the spare on c does not answer; start", "a"),
        (health(silent="a"), "the standby on b or the spare on c takes over unless it returns within seconds", "a"),
        (
            health(3, 5, silent="ac"),
            "a failover needs both replicas, but the spare on c does not answer; start a",
            "ab",
        ),
        (health(2, 3, silent="a"), "the standby on b takes over unless it returns within a minute", "ab"),
        (health(2, a={"state": State.STARTING}), "is starting; wait for it, or promote", "ab"),
        (health(2, b={"state": State.STARTING, "problem": "no room"}), "cannot start; start or repair b", "a"),
        (health(1), "a single copy", "a"),
    ],
)
def test_the_guarantee_of_a_star_and_the_nodes_that_it_needs(state, says, needed):
    assert says in state.guarantee() and state.needed == set(needed)


def pair(*, is_behind=False, main="a", **changes):
    state = replace(health(2, **changes), pair=Pair(main, "b" if main == "a" else "a", is_alone=False))
    if not is_behind:
        return state
    primary, replica = state.server.chain
    return replace(state, server=replace(state.server, chain=(primary,), joiner=replica, is_alone=True, is_behind=True))


@pytest.mark.parametrize(
    ("state", "says", "warns", "needed"),
    [
        (pair(), "every commit is on a and b; a goes on alone if b fails, but b does not take over", "", "a"),
        (pair(main="b"), "b goes on alone if a fails", "", "b"),
        (pair(silent="b"), "they resume within seconds, when a goes on alone", "are waiting", "a"),
        (pair(main="b", silent="a"), "the standby on b takes over unless it returns within seconds", "unavail", "b"),
        (pair(is_behind=True, silent="b"), "the copy on b lacks the latest commits", "on b does not answer", "a"),
        (pair(is_behind=True, main="b"), "a single copy, on a", "the outdated copy on b is catching up", "ab"),
    ],
)
def test_the_guarantee_in_a_mesh_with_a_main_node(state, says, warns, needed):
    warnings = "".join(map(str, state.problems()))
    assert says in state.guarantee() and state.needed == set(needed)
    assert warns in warnings and bool(warns) == bool(warnings)


def test_either_node_of_a_pair_may_stop_once_the_other_one_runs_alone():
    assert [stop_obstacle(pair(), node) for node in "ab"] == [None, None]
    assert stop_cost(pair(), "a").startswith("PostgreSQL is unavailable for some seconds, and then has a single copy")
    assert stop_cost(pair(), "b") == "PostgreSQL has a single copy on a until this node returns"
    assert stop_pending(pair(), "a") and stop_pending(pair(), "b") and not stop_pending(pair(is_behind=True), "b")
    assert stop_obstacle(pair(is_behind=True), "a") and stop_obstacle(pair(is_behind=True, silent="b"), "a").absent
    assert "unavailable until this node returns" in stop_warning(pair(is_behind=True, silent="b"), "a")


def test_the_members_of_a_star_stop_and_restart_one_at_a_time():
    assert [bool(stop_pending(health(), node)) for node in "abc"] == [True, False, False]
    assert stop_pending(health(c={"is_streaming": False}), "b") == "handing over PostgreSQL's standby"
    assert not stop_pending(health(c={"departure": "c is stopping"}), "a")
    current = {"is_current": True, "applied": 7}
    for changes, waiting in (
        ({}, "ab"),
        ({"c": current}, "a"),
        ({"b": current, "c": current}, ""),
        ({"silent": "c"}, "a"),
    ):
        assert "".join(each for each in "abc" if restart_pending(health(**changes), each, 7)) == waiting


def test_an_alert_stays_open_while_its_member_is_silent():
    seen = Observation()
    check_postgres(seen, health(silent="bc"), ())
    assert [each.severity for each in seen.found.values()] == ["critical"]
    assert {("postgres-disk-full", "b"), ("postgres-standby", "spare")} <= seen.unsure


@pytest.mark.parametrize(
    ("state", "says"),
    [
        (IndexState("shop", IndexPhase.REBUILDING, "public.a", 3), "admits no clients while its indexes are rebuilt"),
        (IndexState("shop", IndexPhase.DUPLICATES, "public.a", 2), "`REINDEX INDEX public.a` to see a duplicate key"),
        (IndexState("shop", IndexPhase.FAILED, "public.a", 1, "the disk is full"), "failed (the disk is full); run"),
        (IndexState("shop", IndexPhase.FAILED, why="timed out"), "cannot check the collations"),
    ],
)
def test_outdated_indexes_are_a_problem_until_a_primary_has_checked_them_again(state, says):
    (problem,) = health(a={"indexes": (state,)}).problems()
    key = ("postgres-indexes", "shop")
    assert (problem.code, problem.subject) == key and says in str(problem)
    for later, is_unsure in ((health(a={"indexes": (IndexState("shop"),)}), 1), (health(silent="a"), 1), (health(), 0)):
        check_postgres(seen := Observation(), later, [key])
        assert key not in seen.found and (key in seen.unsure) == is_unsure


def test_a_stopping_node_waits_only_if_two_others_can_take_over():
    assert stop_pending(health(), "a") == "handing over PostgreSQL's primary"
    assert not stop_pending(health(), "b")
    assert not stop_pending(health(), "c")
    assert not stop_pending(health(silent="c"), "a")
    assert not stop_pending(health(2), "a")
    assert stop_pending(health(2, standings={"a": Standing.LEAVING}), "a")
    assert "unavailable until this node returns" in stop_warning(health(2), "a")
    assert "wait until this node returns" in stop_warning(health(2), "b")
    assert "until b or c takes over" in stop_warning(health(), "a")
    assert "cannot fail over" in stop_warning(health(), "c")
    assert not stop_warning(health(3, 4), "c")


def test_a_drain_says_what_it_costs_and_what_is_in_its_way():
    assert "no other node can hold it" in drain_warnings(health(1), "a", ())[0]
    assert "a single copy" in drain_warnings(health(2), "b", ())[0]
    assert "while c cannot hold a copy" in drain_warnings(health(silent="c"), "a", ())[1]
    assert not drain_warnings(health(3, 4), "a", ())
    assert drain_pending(health(2, 3), "c", [Retired("old", "c", Keep.UNTIL_IN_SYNC)])
    assert not drain_pending(health(2, 3), "c", [Retired("old", "c", Keep.NO)])


@pytest.mark.parametrize(
    ("state", "node", "why"),
    [
        (health(1, 2), "a", "it has the only current copy"),
        (health(), "a", "it has the primary"),
        (health(2), "b", "it has the only standby"),
        (health(silent="a"), "c", "it has a copy, and the primary on a does not answer"),
        (health(2, silent="a", in_sync=False), "a", "it has the only current copy"),
        (health(2, silent="a"), "a", None),
        (health(), "b", None),
        (health(2, silent="b"), "b", None),
    ],
)
def test_a_node_is_removed_only_if_the_server_can_do_without_it(state, node, why):
    obstacle = removal_obstacle(state, node, ())
    assert (obstacle and obstacle[0]) == why


def test_a_recovery_is_refused_while_the_server_can_help_itself():
    for state in (health(), health(silent="a"), health(silent="b"), health(1, a={"state": State.STARTING})):
        assert why_not_needed(state, has_choice=False)
    for state in (health(silent="a", in_sync=False), health(silent="ab"), health(2, silent="b"), health(1, a=BROKEN)):
        assert not why_not_needed(state, has_choice=False)


def test_a_recovery_prefers_running_members_and_then_the_latest_kept_copy():
    retired = [Retired("old", "d", Keep.ALWAYS), Retired("new", "d", Keep.ALWAYS), Retired("doomed", "d", Keep.NO)]
    found = sources(health(3, 4, silent="a", b=BROKEN), retired, {"b", "c", "old", "new", "doomed"})
    assert [each.member.id for each in found] == ["c", "new", "old", "b"]


@pytest.mark.parametrize(
    ("changes", "ends", "order"),
    [
        ({}, {"b": (1, 10), "c": (1, 90), "d": (1, 5)}, "cbd"),
        ({}, {"b": (1, 90), "c": (1, 90), "d": (1, 90)}, "bcd"),
        ({"c": {"state": State.STARTING, "problem": "no quorum"}}, {"b": (1, 10), "c": (1, 90), "d": (1, 5)}, "cbd"),
        ({"b": {"position": 10}, "c": {"position": 5}}, {"b": (1, 10), "c": (1, 90), "d": (1, 5)}, "cbd"),
        ({}, {"b": (1, 10), "c": (1, 5), "d": (1, 90)}, "dbc"),
        ({}, {"b": (2, 10), "c": (1, 5), "d": (1, 90)}, "bdc"),
        ({"c": BROKEN}, {"b": (1, 10), "c": (1, 90), "d": (1, 5)}, "bdc"),
        ({"b": {"position": 10}, "c": {"position": 90}}, {"b": (1, 10)}, "cbd"),
    ],
    ids=["spare", "equal", "starting", "still replaying", "just replaced", "promoted", "broken", "older node"],
)
def test_a_recovery_continues_from_the_copy_with_the_most_wal(changes, ends, order):
    state = health(3, 4, silent="a", in_sync=False, **changes)
    found = sources(state, [Retired("d", "d", Keep.UNTIL_IN_SYNC)], set("bcd"), ends)
    assert "".join(each.member.id for each in found) == order


@pytest.mark.parametrize(("ends", "order"), [({"b": (1, 90)}, "b"), ({"b": (0, 0)}, ""), ({}, "")])
def test_a_recovery_uses_a_new_copy_that_was_not_admitted_only_if_it_is_complete(ends, order):
    state = health(1, 2, silent="a")
    state = Health(replace(state.server, joiner=Member("b", "b")), state.hosts, state.reports)
    assert "".join(each.member.id for each in sources(state, (), {"b"}, ends)) == order


def test_a_recovery_keeps_a_running_primary_and_compares_only_copies_that_were_kept_together():
    retired = [Retired(name, "d", Keep.ALWAYS, since_ms) for name, since_ms in (("x", 1), ("y", 2), ("z", 2))]
    ends = {"a": (1, 10), "b": (1, 11), "x": (9, 9), "y": (1, 8), "z": (1, 7)}
    assert "".join(each.member.id for each in sources(health(2, 4), retired, set(ends), ends)) == "abyzx"


def with_part_time(state, name):
    return replace(state, hosts={**state.hosts, name: Host(name, Standing.LEAVING, False, is_part_time=True)})


@pytest.mark.parametrize(
    ("state", "name", "pending", "warning"),
    [
        (health(2), "a", "handing over PostgreSQL's primary", "PostgreSQL keeps a single copy"),
        (health(1, 2), "b", "", "b copies its archive, which lacks about the last 60 s"),
        (health(3), "b", "handing over PostgreSQL's standby", "cannot fail over without b"),
        (health(1, 2, b={"unfit": "no sandbox"}), "a", "handing over PostgreSQL's primary", "no always-on node can"),
        (health(2, 3, silent="c"), "b", "handing over PostgreSQL's standby", "takes no writes while b is off"),
    ],
)
def test_a_part_time_node_is_told_what_is_pending_and_what_the_server_gives_up(state, name, pending, warning):
    state = with_part_time(state, name)
    (text,) = drain_warnings(state, name, ())
    assert drain_pending(state, name, ()) == pending and warning in text


def test_an_absent_part_time_node_is_no_problem_and_the_guarantee_names_its_archive():
    state = with_part_time(health(1, 2, silent="b"), "b")
    assert not state.problems() and "`freecloud recover` on b would then restore" in state.guarantee()
    state = with_part_time(health(1, 2, b={"unfit": "it is linux-aarch64"}), "b")
    assert "b cannot restore its archive: it is linux-aarch64" in state.guarantee()


def test_a_hand_over_is_not_described_as_a_failure():
    state = health(a={"state": State.STARTING})
    state = replace(state, server=replace(state.server, successor="b"))
    assert "the primary on a is handing over; new connections wait for its successor" in state.guarantee()


@pytest.mark.parametrize(
    ("state", "verdicts"),
    [
        (health(), ("cost", "free", "free")),
        (health(2), ("cost", "cost")),
        (health(1), ("cost",)),
        (health(1, a=BROKEN), ("cost",)),
        (health(silent="c"), ("needs c", "needs c")),
        (health(2, 3, silent="c"), ("needs c", "needs c")),
        (health(2, 3), ("wait", "wait", "free")),
        (health(2, 3, c={"is_disk_full": True}), ("danger", "danger", "free")),
        (health(2, 3, c={"unfit": "it has no sandbox"}), ("cost", "cost", "free")),
        (health(c={"is_streaming": False}), ("wait", "wait", "wait")),
        (health(c=BROKEN), ("danger", "danger", "free")),
        (health(in_sync=False), ("wait", "wait", "wait")),
        (health(a={"position": 1 << 30}, b={"replayed": 1 << 30}), ("wait", "wait", "wait")),
        (health(3, 4, silent="d"), ("cost", "free", "free")),
    ],
)
def test_a_stop_waits_for_what_passes_and_is_refused_for_what_lasts(state, verdicts):
    def verdict(node):
        if (obstacle := stop_obstacle(state, node)) is None:
            return "cost" if stop_cost(state, node) else "free"
        return f"needs {min(obstacle.absent)}" if obstacle.absent else "danger" if obstacle.is_lasting else "wait"

    assert tuple(map(verdict, "abc"[: len(verdicts)])) == verdicts


@pytest.mark.parametrize(
    ("state", "causes"),
    [
        (health(silent="c"), ["c"]),
        (health(1, 2, silent="b"), ["b"]),
        (health(3, 5, silent="ac"), ["a", "c"]),
        (health(silent="c", a=BROKEN), []),  # the primary's own advice must not be hidden
    ],
)
def test_a_problem_is_blamed_on_silent_nodes_only_if_the_others_work(state, causes):
    problem = state.problems()[0]
    assert state.absent_causes(problem) == causes
    assert ("freecloud nodes replace" in problem.hint) == bool(causes)
