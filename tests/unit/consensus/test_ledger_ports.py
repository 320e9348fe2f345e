"""Published ports in the ledger: no sequence of entries gives one port to two apps."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from consensus.ledger.features import ports as ledger_ports
from consensus.ledger.features.ports import PART, PORTS, PORTS_LEVEL, WithPorts, live_releases, with_ports
from consensus.ledger.features.runs import ReplaceRelease, RestoreRelease, SwitchApp, for_runs
from consensus.ledger.ledger_entries import LEDGER, ForPart, PutRelease, RaiseFeatureLevel, RemoveApp, SetApp
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, ReleaseState
from mesh.port_keys import UDP, UDP_LEVEL
from tests.unit.consensus.test_ledger_state import Script, code, member, release


@pytest.fixture
def script():
    script = Script(founder=replace(member(1), feature_level=PORTS_LEVEL))
    script.say(RaiseFeatureLevel(PORTS_LEVEL))
    return script


def deploy(script, app, *ports):
    state = script.state
    number = 1 + max((number for name, number in state.releases if name == app), default=0)
    new = replace(release(number), app=app, manifest=bytes(port % UDP for port in ports))
    entry = PutRelease(new, 1)
    if known := state.apps.get(app):
        entry = for_runs(ReplaceRelease(new, 1, known.current, state.releases[app, known.current].created_ms))
    return code(script.say(with_ports(entry, [(port, 80) for port in ports])))


def change(script, name, **fields):
    app = script.state.apps[name]
    return code(script.say(SetApp(app.current, replace(app, **fields))))


def switch(script, app, *, stop):
    return code(script.say(for_runs(SwitchApp(app, stop))))


def test_a_mesh_below_the_level_refuses_and_keeps_its_old_snapshot():
    script = Script()
    assert deploy(script, "a", 1) == "upgrade-needed"
    assert deploy(script, "a") == "done"
    assert script.state.ports.snapshot(0) == b""


def test_the_second_release_with_a_port_is_refused_whole(script):
    assert (deploy(script, "a", 1), deploy(script, "b", 2, 1), deploy(script, "a", 1)) == (
        "done", "publish.taken", "done"
    )  # fmt: skip
    assert list(script.state.apps) == ["a"]
    assert script.state.ports.owners() == {1: "a"}


def test_udp_ports_need_their_level_and_are_apart_from_tcp_ports(script):
    assert deploy(script, "a", UDP + 1) == "usage"
    script = Script(founder=replace(member(1), feature_level=UDP_LEVEL))
    script.say(RaiseFeatureLevel(UDP_LEVEL))
    results = [deploy(script, "a", UDP + 1), deploy(script, "b", 1), deploy(script, "c", UDP + 1)]
    assert results == ["done", "done", "publish.taken"]
    assert "port 1/udp" in script.state.ports.check_claim("c", [UDP + 1]).what


def test_a_port_is_held_until_the_release_without_it_is_healthy(script):
    deploy(script, "a", 1)
    change(script, "a", state=ReleaseState.STABLE)
    deploy(script, "a", 2)
    assert deploy(script, "b", 1) == "publish.taken"
    change(script, "a", state=ReleaseState.STABLE)
    assert deploy(script, "b", 1) == "done"
    assert change(script, "a", current=1, previous_stable=2, state=ReleaseState.ROLLING) == "publish.taken"
    script.say(RemoveApp("b"))
    assert change(script, "a", current=1, previous_stable=2, state=ReleaseState.ROLLING) == "done"


def test_a_stopped_app_frees_its_port_and_cannot_start_without_it(script):
    deploy(script, "a", 1)
    switch(script, "a", stop=True)
    assert (deploy(script, "b", 1), switch(script, "a", stop=False)) == ("done", "publish.taken")
    switch(script, "b", stop=True)
    assert switch(script, "a", stop=False) == "done"
    assert script.state.ports.owners() == {1: "a"}


def test_a_restore_needs_only_the_ports_of_running_releases(script):
    def restore(name, number, *, is_stopped=False):
        app = App(name, 2, 1, 1, ReleaseState.STABLE, "", 0, 1)
        entry = for_runs(RestoreRelease(app, replace(release(number), app=name), False, (), is_stopped))
        return code(script.say(with_ports(entry, [(number, 80)])))

    deploy(script, "other", 1)
    assert [restore("a", 2), restore("a", 1), restore("b", 2, is_stopped=True)] == ["done"] * 3
    assert restore("c", 2) == "publish.taken"
    assert script.state.ports.owners() == {1: "other", 2: "a"}


def test_the_number_of_ports_is_bounded(script, monkeypatch):
    monkeypatch.setattr(ledger_ports, "PORTS_MAX", 2)
    assert (deploy(script, "a", 1, 2), deploy(script, "b", 3)) == ("done", "limit.published-ports")


def test_a_malformed_entry_is_refused(script):
    put = LEDGER.encode(PutRelease(release(1), 1))
    entries = (WithPorts(b"?", (1,)), WithPorts(LEDGER.encode(RemoveApp("a")), (1,)), WithPorts(put, (65536,)))
    assert [code(script.say(ForPart(PART, PORTS.encode(each)))) for each in entries] == ["unreadable", "usage", "usage"]


@pytest.mark.parametrize("seed", range(5))
def test_random_changes_never_share_a_port_and_survive_snapshots(script, seed):
    rng, results = random.Random(seed), set()
    for _ in range(300):
        name, state = rng.choice("abc"), script.state
        app, step = state.apps.get(name), rng.randrange(12)
        if app is None or step < 3:
            results.add(deploy(script, name, *rng.sample(range(1, 7), rng.randrange(3))))
        elif step < 6:
            assert change(script, name, state=ReleaseState.STABLE) == "done"
        elif step < 7 and app.state is ReleaseState.ROLLING and app.previous_stable:
            assert change(script, name, state=ReleaseState.FAILED, current=app.previous_stable) == "done"
        elif step < 9:
            target = rng.choice([number for owner, number in state.releases if owner == name])
            results.add(change(script, name, state=ReleaseState.ROLLING, current=target))
        elif step < 11:
            results.add(switch(script, name, stop=rng.random() < 0.5))
        else:
            script.say(RemoveApp(name))
        held = {
            (port, each.name)
            for each in state.apps.values()
            if not state.runs.is_stopped(each.name)
            for number in filter(None, live_releases(each))
            for port in state.releases[each.name, number].manifest
        }
        assert held == set(state.ports.owners().items())
        script.state = LedgerState()
        script.state.restore(state.snapshot())
    assert results == {"done", "publish.taken"}
