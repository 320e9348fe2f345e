"""The cluster state of the managed PostgreSQL server refuses every change that could lose a commit."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import postgres as ledger_postgres
from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.postgres_records import (
    LEVEL,
    PAIR_LEVEL,
    PART,
    STAR_LEVEL,
    BeginDatabase,
    ChangeChain,
    ChangeDatabase,
    Configure,
    ConfirmEpoch,
    CreateServer,
    Database,
    Deleted,
    DiscardCopies,
    DropDatabase,
    ForceRecovery,
    Origin,
    PutDatabase,
    RemoveServer,
    for_postgres,
)
from consensus.ledger.features.replica_sets import Keep, Member, Step
from consensus.ledger.ledger_entries import Admit, ForPart, OpenEpoch, OpenSession, RaiseFeatureLevel, RemoveMember
from consensus.ledger.ledger_state import LedgerState
from mesh.errors import DamagedError
from tests.unit.consensus.test_ledger_state import Script, code, member

PLATFORM, SERVER = "linux-64", "5" * 16
NODES = {letter: replace(member(number), feature_level=PAIR_LEVEL) for number, letter in enumerate("abcd", 1)}


def files(version):
    return (LockedFile(f"{PLATFORM}/postgresql-{version}-h0_0.conda", bytes(32), 1),)


FILES = files("18.1")


def copy_on(letter):
    return Member(letter * 16, NODES[letter].node_id)


class Mesh:
    """Four nodes, and a server whose members are named after them."""

    def __init__(self, chain="abc", level=LEVEL):
        self.script = Script(founder=NODES["a"])
        self.state = self.script.state.postgres
        self.script.invite(uses=3)
        for letter in "bcd":
            self.script.say(Admit("t", NODES[letter], ()))
        self.script.say(RaiseFeatureLevel(level))
        if chain:
            assert self.say(CreateServer(SERVER, PLATFORM, FILES, copy_on("a"))) == self.confirm() == "done"
        for letter in chain[1:]:
            assert self.step(Step.COPY, letter) == self.step(Step.ADMIT, letter) == self.confirm() == "done"

    @property
    def chain(self):
        return "".join(each.id[0] for each in self.state.server.chain)

    @property
    def retired(self):
        return {each.id[0]: each.keep for each in self.state.retired}

    def say(self, change, by="a"):
        script, proposer = self.script, NODES[by].node_id
        script.session, script.sequence = b"", 0
        script.session = bytes.fromhex(script.say(OpenSession(), proposer=proposer).detail)
        return code(script.say(change if isinstance(change, ForPart) else for_postgres(change), proposer=proposer))

    def step(self, step, letter, **positions):
        server = self.state.server
        known = server.member_on(NODES[letter].node_id)
        ends = tuple((each * 16, 1, position) for each, position in positions.items())
        return self.say(ChangeChain(SERVER, server.revision, step, known or copy_on(letter), "a test", ends))

    def confirm(self):
        return self.say(ConfirmEpoch(self.state.server.primary.id, self.state.server.epoch), by=self.chain[0])

    def recover(self, letter, origin=Origin.EXISTING):
        return self.say(ForceRecovery(SERVER, self.state.server.revision, copy_on(letter), origin))


@pytest.mark.parametrize(
    ("before", "step", "letter", "after", "is_new_epoch", "retired"),
    [
        ("abc", Step.PROMOTE, "b", "bc", True, {"a": Keep.UNTIL_IN_SYNC}),
        ("abc", Step.SWAP, "c", "acb", True, {}),
        ("abc", Step.REMOVE, "b", "ac", True, {"b": Keep.UNTIL_IN_SYNC}),
        ("abc", Step.REMOVE, "c", "ab", False, {"c": Keep.NO}),
        ("ab", Step.COPY, "c", "ab", False, {}),
    ],
)
def test_a_change_of_the_first_two_places_begins_an_epoch(before, step, letter, after, is_new_epoch, retired):
    mesh = Mesh(before)
    epoch = mesh.state.server.epoch
    assert mesh.step(step, letter) == "done"
    server = mesh.state.server
    assert (mesh.chain, server.epoch - epoch, server.in_sync) == (after, is_new_epoch, not is_new_epoch)
    assert mesh.retired == retired
    assert mesh.confirm() == "done" and set(mesh.retired.values()) <= {Keep.NO}


@pytest.mark.parametrize(
    ("step", "letter"),
    [
        (Step.PROMOTE, "c"),
        (Step.SWAP, "b"),
        (Step.REMOVE, "a"),
        (Step.COPY, "d"),
        (Step.ADMIT, "d"),
        (Step.RUN_ALONE, "a"),
        (Step.RELOCATE, "d"),
    ],
)
def test_an_unsafe_step_changes_nothing(step, letter):
    mesh = Mesh()
    before = mesh.state.server
    assert mesh.step(step, letter) == "conflict" and mesh.state.server == before


def test_a_copy_from_before_a_recovery_of_the_mesh_is_kept():
    mesh = Mesh(level=PAIR_LEVEL)
    mesh.script.say(OpenEpoch(2, "of a test"))
    assert mesh.step(Step.REMOVE, "c") == mesh.confirm() == "done"
    assert mesh.step(Step.COPY, "d") == mesh.step(Step.REMOVE, "d") == "done"
    assert mesh.retired == {"c": Keep.ALWAYS, "d": Keep.NO}


@pytest.mark.parametrize(
    ("before", "positions", "after", "joiner", "retired"),
    [
        ("abc", {"b": 5, "c": 6}, "cb", "a", {}),
        ("abc", {"a": 7, "b": 5, "c": 6}, "cb", "a", {}),
        ("abc", {"a": 6, "c": 6}, "cba", None, {}),
        ("ac", {"a": 6, "c": 6}, "ca", None, {}),
        ("ac", {"c": 6}, "c", None, {"a": Keep.UNTIL_IN_SYNC}),
        ("abc", {"c": 6}, "abc", None, {}),
        ("abc", {"a": 7, "c": 6}, "abc", None, {}),
        ("abc", {"b": 7, "c": 6}, "abc", None, {}),
    ],
)
def test_a_star_promotes_only_a_replica_that_is_cut_off_and_furthest(before, positions, after, joiner, retired):
    mesh = Mesh(before, STAR_LEVEL)
    assert mesh.step(Step.PROMOTE, "c", **positions) == "conflict"
    assert mesh.step(Step.CUT_OFF, "a") == "done" and mesh.step(Step.REMOVE, "c") == "conflict"
    assert mesh.step(Step.PROMOTE, "c", **positions) == ("conflict" if after == before else "done")
    server = mesh.state.server
    assert (mesh.chain, server.joiner and server.joiner.id[0], mesh.retired) == (after, joiner, retired)
    assert (server.in_sync, server.is_cut_off, server.is_rejoining) == (after == before, after == before, bool(joiner))


@pytest.mark.parametrize("keep", [Keep.UNTIL_IN_SYNC, Keep.ALWAYS])
def test_a_former_primary_is_kept_until_a_barrier_and_by_a_recovery(keep):
    mesh = Mesh("abc", STAR_LEVEL)
    assert mesh.step(Step.CUT_OFF, "a") == mesh.step(Step.PROMOTE, "b", b=1, c=1) == mesh.confirm() == "done"
    assert (mesh.recover("c") if keep is Keep.ALWAYS else mesh.step(Step.REMOVE, "a")) == "done"
    assert mesh.retired["a"] is keep and not mesh.state.server.in_sync


def test_a_chain_stays_a_chain_below_the_level_of_a_star():
    mesh = Mesh()
    assert {mesh.step(step, "b") for step in (Step.CONVERT, Step.HAND_OVER, Step.CUT_OFF, Step.RESUME)} == {"conflict"}
    mesh.script.say(RaiseFeatureLevel(STAR_LEVEL))
    assert mesh.step(Step.CONVERT, "a") == "done" and mesh.step(Step.CUT_OFF, "a") == "conflict"
    assert mesh.confirm() == mesh.step(Step.CUT_OFF, "a") == "done"


def test_only_the_primary_of_the_current_epoch_allows_a_promotion():
    mesh = Mesh()
    old = mesh.state.server
    mesh.step(Step.SWAP, "c")
    epoch = mesh.state.server.epoch
    for member_id, its_epoch, by in (("a" * 16, old.epoch, "a"), ("c" * 16, epoch, "c"), ("a" * 16, epoch, "b")):
        assert mesh.say(ConfirmEpoch(member_id, its_epoch), by) == mesh.step(Step.PROMOTE, "c") == "conflict"
    assert mesh.confirm() == "done"
    assert mesh.say(ChangeChain(SERVER, old.revision, Step.PROMOTE, old.spare, "late")) == "conflict"
    assert mesh.step(Step.PROMOTE, "c") == "done"


def test_a_primary_that_lost_its_standby_waits_until_it_is_told_to_run_alone():
    mesh = Mesh("ab")
    mesh.step(Step.REMOVE, "b")
    assert mesh.confirm() == "conflict" and not mesh.state.server.is_alone
    assert mesh.step(Step.RUN_ALONE, "a") == mesh.confirm() == "done" and mesh.state.server.is_alone


def test_a_single_copy_counts_as_new_once_it_gets_a_standby():
    mesh = Mesh("a")
    mesh.step(Step.COPY, "b")
    mesh.step(Step.ADMIT, "b")
    assert mesh.state.server.primary.index == mesh.script.state.applied and not mesh.retired


def test_a_server_moves_only_before_it_has_data():
    mesh = Mesh("")
    mesh.say(CreateServer(SERVER, PLATFORM, FILES, copy_on("a")))
    assert mesh.step(Step.COPY, "b") == "conflict"
    assert mesh.step(Step.RELOCATE, "b") == "done" and (mesh.chain, mesh.retired) == ("b", {"a": Keep.NO})
    assert mesh.say(ConfirmEpoch("a" * 16, 1)) == "conflict"


def test_a_forced_recovery_keeps_the_other_copies_until_a_user_discards_them():
    mesh = Mesh()
    mesh.step(Step.PROMOTE, "b")
    assert mesh.recover("d") == "not-found"
    assert mesh.recover("a") == mesh.confirm() == "done"
    assert (mesh.chain, mesh.state.server.generation, mesh.retired) == ("a", 2, {"b": Keep.ALWAYS, "c": Keep.ALWAYS})
    mesh.say(DiscardCopies(("b" * 16,)))
    assert mesh.retired == {"b": Keep.NO, "c": Keep.ALWAYS}
    assert mesh.recover("b") == "not-found"
    mesh.say(Deleted(("b" * 16,)), by="c")
    assert "b" in mesh.retired
    mesh.say(Deleted(("b" * 16,)), by="b")
    mesh.script.say(RemoveMember(NODES["c"].node_id, "gone"), proposer=NODES["b"].node_id)
    assert not mesh.retired


def test_settings_remember_their_peaks_and_upgrades_keep_the_major_version():
    mesh = Mesh("a")
    for value in (300, 200):
        mesh.say(Configure(SERVER, (("max_connections", value), ("work_mem", 64))))
    mesh.say(Configure(SERVER, reset=("work_mem",), files=files("18.2")))
    assert mesh.say(Configure(SERVER, files=files("19.0"))) == mesh.say(Configure(SERVER, (("a'b", 1),))) == "usage"
    server = mesh.state.server
    assert (server.settings, server.version) == ((("max_connections", 200),), "18.2")
    assert dict(server.peaks)["max_connections"] == 300


def test_databases_are_checked_and_keep_the_server_from_being_removed(monkeypatch):
    mesh = Mesh("ab")
    assert mesh.say(PutDatabase(SERVER, Database("shop", "web"))) == "done"
    assert mesh.say(PutDatabase(SERVER, Database("other", "web"))) == "conflict"
    assert mesh.say(PutDatabase(SERVER, Database("../x"))) == "usage"
    monkeypatch.setattr(ledger_postgres, "DATABASES_MAX", 1)
    assert mesh.say(PutDatabase(SERVER, Database("second"))) == "limit.postgres"
    assert mesh.say(RemoveServer(SERVER)) == "conflict"
    assert mesh.say(DropDatabase("shop")) == mesh.say(RemoveServer(SERVER)) == "done"
    assert (mesh.retired, mesh.state.dead_archives) == ({"a": Keep.NO, "b": Keep.NO}, (SERVER,))
    assert mesh.say(PutDatabase(SERVER, Database("late"))) == "conflict"


def test_an_unfinished_database_is_remembered_and_cannot_be_bound():
    mesh = Mesh("a")
    assert mesh.say(BeginDatabase(SERVER, "shop", is_drop=False)) == "done"
    assert (mesh.say(ChangeDatabase("shop", "web")), mesh.say(RemoveServer(SERVER))) == ("not-found", "conflict")
    assert mesh.say(PutDatabase(SERVER, Database("shop", extensions=("vector",)))) == "done"
    assert mesh.say(ChangeDatabase("shop", "web")) == mesh.say(ChangeDatabase("shop", extensions=("bloom",))) == "done"
    assert mesh.say(ChangeDatabase("shop", "other")) == "conflict"
    assert (mesh.state.database_of("web").extensions, mesh.state.unfinished) == (("bloom", "vector"), {})

    assert mesh.say(BeginDatabase(SERVER, "shop", is_drop=True)) == "done"
    assert mesh.say(PutDatabase(SERVER, Database("shop"))) == "conflict"
    restored = LedgerState()
    restored.restore(mesh.script.state.snapshot())
    assert (restored.postgres.databases, restored.postgres.unfinished) == ({}, {"shop": True})
    assert (mesh.say(DropDatabase("shop")), mesh.state.unfinished) == ("done", {})


def test_a_locale_needs_level_30_and_outlives_other_changes(monkeypatch):
    put = PutDatabase(SERVER, Database("shop", locale="en-US"))
    assert Mesh("a").say(put) == "upgrade-needed"
    for letter, node in NODES.items():
        monkeypatch.setitem(NODES, letter, replace(node, feature_level=30))
    mesh = Mesh("a", 30)
    assert mesh.say(PutDatabase(SERVER, Database("shop", locale="'"))) == "usage"
    assert mesh.say(put) == mesh.say(ChangeDatabase("shop", "web")) == "done"
    restored = LedgerState()
    restored.restore(mesh.script.state.snapshot())
    assert restored.postgres.databases["shop"].locale == "en-US"


def test_an_upgrade_that_began_before_postgis_was_added_is_refused():
    mesh, postgis = Mesh("a"), LockedFile(f"{PLATFORM}/postgis-3.6.3-h0_0.conda", bytes(32), 1)
    assert mesh.say(Configure(SERVER, files=(*FILES, postgis))) == "done"
    assert mesh.say(Configure(SERVER, files=files("18.2"))) == "conflict"
    assert mesh.say(Configure(SERVER, files=(*files("18.2"), postgis))) == "done"


def test_invalid_entries_and_snapshots_are_refused():
    create = CreateServer(SERVER, PLATFORM, FILES, copy_on("a"))
    assert Mesh("", LEVEL - 1).say(create) == "upgrade-needed"
    mesh = Mesh("")
    for change in (replace(create, id=".."), replace(create, files=()), replace(create, primary=Member("..", "n"))):
        assert mesh.say(change) == "usage"
    assert mesh.say(ForPart(PART, b"?")) == "unreadable"
    assert (mesh.say(create), mesh.say(create)) == ("done", "conflict")
    restored = LedgerState()
    restored.restore(mesh.script.state.snapshot())
    assert restored.postgres.server == mesh.state.server
    with pytest.raises(DamagedError):
        restored.postgres.check(b"?")


def test_a_recovery_can_continue_from_a_copy_that_was_not_admitted_yet():
    mesh = Mesh("a", level=PAIR_LEVEL)
    assert mesh.step(Step.COPY, "b") == mesh.recover("b") == mesh.confirm() == "done"
    assert (mesh.chain, mesh.retired) == ("b", {"a": Keep.ALWAYS})
