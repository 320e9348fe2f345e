"""The entries that restore a backup: old numbers and revisions stay, and no command runs a second time."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.runs import PlaceRun, RestoreRelease, for_runs
from consensus.ledger.features.vault import PutEntry, RestoreVault, VaultEntry, for_vault
from consensus.ledger.ledger_entries import PutRelease, RaiseFeatureLevel
from consensus.ledger.ledger_facts import RESTORE_LEVEL
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release, ReleaseState
from tests.unit.consensus.test_ledger_state import HOUR, NOW, Script, code, member

APP = App("web", 12, 9, 3, ReleaseState.STABLE, "", 0, 77)
ENTRY = VaultEntry("render", 7, 5, "token", "auto", 1, exposed=False, keepers=(member(9).node_id,), encrypted=b"x")


def mesh(level: int = RESTORE_LEVEL) -> Script:
    script = Script(founder=replace(member(1), feature_level=level))
    assert code(script.say(RaiseFeatureLevel(level))) == "done"
    return script


def release(number: int) -> Release:
    return Release("web", number, "b" * 64, 1, b"", "", NOW - HOUR, ())


def restore(script: Script, number: int, *, is_released: bool = True) -> str:
    return code(script.say(for_runs(RestoreRelease(APP, release(number), is_released, (("mail", (NOW,)),)))))


def test_releases_keep_their_numbers_and_times_and_the_next_deploy_follows_the_newest() -> None:
    script = mesh()
    assert [restore(script, number) for number in (9, 12, 13, 9, 9)] == ["conflict", *["done"] * 3, "conflict"]
    assert script.state.apps["web"] == replace(APP, changed_ms=NOW, next_replica=1)
    assert dict(script.state.releases) == {("web", number): release(number) for number in (9, 12, 13)}
    copy = LedgerState()
    copy.restore(script.state.snapshot())
    assert (copy.digest(), copy.runs.of("web").released) == (script.state.digest(), (12, 13, 9))
    assert code(script.say(PutRelease(release(14), 1))) == "done"


def test_neither_a_release_command_nor_a_used_cron_slot_can_be_placed_again() -> None:
    script = mesh()
    assert restore(script, 12, is_released=False) == "done"
    run = PlaceRun("web", 12, NOW - HOUR, script.founder.node_id)
    assert code(script.say(for_runs(run))) == "conflict"
    assert code(script.say(for_runs(replace(run, job="mail", slot_ms=NOW)))) == "conflict"
    script.time_ms += 60_000
    assert code(script.say(for_runs(replace(run, job="mail", slot_ms=script.time_ms)))) == "done"
    assert script.state.runs.of("web").released == ()


def test_a_vault_keeps_its_revisions_and_has_no_keepers() -> None:
    script = mesh()
    ours = replace(ENTRY, keepers=(script.founder.node_id,))
    assert code(script.say(for_vault(RestoreVault(20, b"h", (ours,))))) == "vault.not-keeper"
    assert code(script.say(for_vault(RestoreVault(20, b"h", (ENTRY,))))) == "done"
    assert code(script.say(for_vault(RestoreVault(0, b"other", ())))) == "vault.exists"
    vault = script.state.vault
    assert (vault.first_revision, vault.entries["render"], vault.keepers_of(ENTRY)) == (21, ENTRY, ())
    assert code(script.say(for_vault(PutEntry(b"h", 7, replace(ours, revision=8, granted=8))))) == "done"


def test_a_mesh_below_the_level_refuses_both() -> None:
    script = mesh(RESTORE_LEVEL - 1)
    assert restore(script, 12) == code(script.say(for_vault(RestoreVault(0, b"h", ())))) == "upgrade-needed"
    assert not script.state.apps and not script.state.vault.header
