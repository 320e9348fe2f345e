"""Database moves in the ledger: an app is switched only while it is stopped, and always runs again afterwards."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from consensus.ledger.features.moves import ABORTED, MOVING, BeginMove, FailMove, FinishMove, RenewMove, for_moves
from consensus.ledger.features.ports import with_ports
from consensus.ledger.features.postgres_records import (
    LEVEL,
    BeginDatabase,
    ChangeDatabase,
    Database,
    PutDatabase,
    Server,
    for_postgres,
)
from consensus.ledger.features.replica_sets import Member
from consensus.ledger.features.runs import SwitchApp, for_runs
from consensus.ledger.ledger_entries import PutRelease, RaiseFeatureLevel, RemoveApp, SetApp
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ReleaseState
from tests.unit.consensus.test_ledger_state import Script, code, member, release

APPS = ("shop", "jobs", "idle")
SERVER = "0" * 16


def deploy(script, app, *ports):
    number = script.state.apps[app].current + 1 if app in script.state.apps else 1
    entry = PutRelease(replace(release(number), app=app), 1)
    result = code(script.say(with_ports(entry, [(port, 80) for port in ports])))
    if result == "done":
        script.say(SetApp(number, replace(script.state.apps[app], state=ReleaseState.STABLE)))
    return result


@pytest.fixture
def script():
    script = Script(founder=replace(member(1), feature_level=LEVEL))
    script.say(RaiseFeatureLevel(LEVEL))
    script.state.postgres.server = Server(SERVER, "linux-64", (), (Member("1" * 16, script.founder.node_id),))
    script.say(for_postgres(BeginDatabase(SERVER, "shop", is_drop=False)))
    assert code(script.say(for_postgres(PutDatabase(SERVER, Database("shop"))))) == "done"
    assert [deploy(script, "shop"), deploy(script, "shop", 7000), deploy(script, "jobs")] == ["done"] * 3
    deploy(script, "idle")
    script.say(for_runs(SwitchApp("idle", True)))
    return script


def say(script, *changes):
    return [code(script.say(for_moves(change))) for change in changes]


def stop(script, move="a"):
    assert say(script, BeginMove(move, "shop", APPS), RenewMove(move, "shop", stop=True)) == ["done", "done"]


def stopped(script):
    return {app for app in APPS if script.state.runs.is_stopped(app)}


def test_one_entry_binds_the_database_and_starts_only_what_the_move_stopped(script):
    stop(script)
    assert stopped(script) == {*APPS}
    assert say(script, FinishMove("a", "shop"), FailMove("a", "shop", "late")) == ["done", ABORTED]
    assert (script.state.postgres.database_of("shop").name, stopped(script)) == ("shop", {"idle"})
    assert say(script, BeginMove("b", "shop", APPS)) == ["conflict"]


def test_a_failed_move_cannot_switch_even_during_the_next_one(script):
    stop(script)
    assert say(script, FailMove("a", "shop", "lost"), FinishMove("a", "shop")) == ["done", ABORTED]
    assert (stopped(script), script.state.moves.by_app["shop"].reason) == ({"idle"}, "lost")
    stop(script, "b")
    assert say(script, FinishMove("a", "shop"), FailMove("a", "shop", "late")) == [ABORTED, ABORTED]
    assert script.state.postgres.database_of("shop") is None


def test_nothing_else_changes_the_apps_their_ports_or_their_database(script):
    stop(script)
    entries = [
        SetApp(2, replace(script.state.apps["shop"], current=1)),
        RemoveApp("jobs"),
        for_runs(SwitchApp("shop", False)),
        for_postgres(ChangeDatabase("shop", app="shop")),
        for_postgres(BeginDatabase(SERVER, "shop", is_drop=True)),
        for_moves(BeginMove("b", "shop", APPS)),
    ]
    assert {code(script.say(entry)) for entry in entries} == {MOVING}
    assert [deploy(script, "jobs"), deploy(script, "other", 7000)] == [MOVING, "publish.taken"]


def test_a_move_waits_for_a_deploy(script):
    script.say(PutRelease(replace(release(2), app="jobs"), 1))
    assert say(script, BeginMove("a", "shop", APPS)) == [MOVING]


@pytest.mark.parametrize("seed", range(20))
def test_no_order_of_entries_switches_an_app_that_ran_after_its_stop(script, seed):
    chance, state, stopped_by = random.Random(seed), script.state, ""
    for _ in range(100):
        move = chance.choice("abc")
        changes = [BeginMove(move, "shop", APPS), RenewMove(move, "shop", stop=True), FinishMove(move, "shop")]
        change = chance.choice([*changes, FailMove(move, "shop", "x"), FailMove(move, "shop", "")])
        (result,) = say(script, change)
        if result == "done" and isinstance(change, FinishMove):
            assert stopped_by == move
        if result == "done" and isinstance(change, RenewMove):
            stopped_by = move
        if "shop" not in stopped(script):
            stopped_by = ""
        assert state.moves.active() or stopped(script) == {"idle"}
    copy = LedgerState()
    copy.restore(state.snapshot())
    assert dict(copy.moves.by_app) == dict(state.moves.by_app)
