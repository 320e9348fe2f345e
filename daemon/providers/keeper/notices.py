"""Warnings for `status` and `doctor` about provider credentials that are due for rotation. Nothing is decrypted."""

from __future__ import annotations

from collections.abc import Iterator

from consensus.ledger.features.vault import VaultEntry
from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import wall_ms
from daemon.providers.keeper import RESTORED_LOGIN
from scheduler.providers import remote_entries
from scheduler.providers import rotation_policy as policy
from scheduler.providers.catalog import PROVIDERS

DAY_MS = 24 * 3600 * 1000


def restored_login(entry: VaultEntry) -> str:
    """Name the hidden secret that marks this token as restored from a backup. The old mesh may still be using it."""
    return f"{RESTORED_LOGIN}{entry.name}:{entry.issued_ms}"


def due_ms(state: LedgerState, entry: VaultEntry) -> int | None:
    """Return the time from which an entry is due for rotation, or None if it never is."""
    is_exposed = state.vault.is_due_early(entry)
    if remote_entries.remote_of(entry.name):
        return remote_entries.due_ms(entry.rotation, entry.issued_ms, is_exposed=is_exposed)
    if entry.name not in PROVIDERS:
        return None
    return policy.due_ms(PROVIDERS[entry.name], entry.kind, entry.rotation, entry.issued_ms, is_exposed=is_exposed)


def rotation_warnings(state: LedgerState, now_ms: int | None = None) -> Iterator[str]:
    now_ms = wall_ms() if now_ms is None else now_ms
    for name, entry in sorted(state.vault.entries.items()):
        if name in PROVIDERS and entry.rotation == policy.LEFTOVER:
            yield f"{policy.leftover_notice(PROVIDERS[name])}; `freecloud vault rotate` dismisses this warning"
        if (due := due_ms(state, entry)) is not None and due <= now_ms:
            yield f"{_cause(state, entry, now_ms)}; {_advice(state, entry)}"


def _cause(state: LedgerState, entry: VaultEntry, now_ms: int) -> str:
    if remote := remote_entries.remote_of(entry.name):
        what = f"the credential of remote {remote}"
    else:
        what = f"the {PROVIDERS[entry.name].title} {'login' if entry.kind == 'oauth' else 'token'}"
    if restored_login(entry) in state.secrets:
        return f"{what} was restored from a backup, and rotating it revokes the old mesh's"
    if state.vault.is_due_early(entry):
        return f"a former keeper could read {what}"
    if entry.rotation in policy.UNFINISHED:
        return f"the rotation of {what} is not finished"
    return f"{what} is {(now_ms - entry.issued_ms) // DAY_MS} days old"


def _advice(state: LedgerState, entry: VaultEntry) -> str:
    if remote := remote_entries.remote_of(entry.name):
        return remote_entries.rotation_advice(remote)
    provider = PROVIDERS[entry.name]
    if not policy.is_automatic(provider, entry.kind, entry.rotation):
        return policy.manual_advice(provider, entry.kind)
    if restored_login(entry) in state.secrets:
        return "run `freecloud vault rotate` once the old mesh is gone"
    keepers = sorted(state.members[each].name for each in state.vault.keepers_of(entry))
    return f"run `freecloud vault rotate`{f', or wait for {keepers[0]} to do it' if keepers else ''}"
