"""Saves and restores the vault of credentials, which stays encrypted under its passphrase."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consensus.ledger.features.vault import RestoreVault, for_vault
from consensus.ledger.ledger_entries import PutSecret
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, as_text, required
from daemon.backup.target import commit, listed
from daemon.providers.keeper.notices import restored_login
from daemon.providers.vault_entries import verified_entry
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.web.validation import check
from mesh.errors import ConflictError
from scheduler.providers.remote_entries import remote_of
from scheduler.providers.vault.keys import read_header


def _read(context: BackupContext) -> Iterator[Record]:
    vault = context.core.ledger.state.vault
    if vault.header:
        entries = [{"name": name, "encrypted": as_text(each.encrypted)} for name, each in sorted(vault.entries.items())]
        yield "vault", {"header": as_text(vault.header), "first_revision": vault.first_revision, "entries": entries}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    """Restore the vault. Its logins are not rotated automatically, because that would revoke the old mesh's tokens."""
    encoded = base64.b64decode(fields["header"], validate=True)
    header, sealed = read_header(encoded), SealedSecrets(context.core.ledger, context.core.keys)
    for each in fields["entries"]:
        check(each, required(name="string", encrypted="string"))
    entries = tuple(verified_entry(header, each["name"], each["encrypted"]) for each in fields["entries"])
    logins = [entry for entry in entries if not remote_of(entry.name)]
    if not context.core.ledger.state.vault.header:
        for entry in logins:
            await commit(context.core, PutSecret(sealed.seal(restored_login(entry), b"")))
        await commit(context.core, for_vault(RestoreVault(fields["first_revision"] - 1, encoded, entries)))
    elif context.core.ledger.state.vault.header != encoded:
        raise ConflictError("cannot restore the vault", why="this mesh has another one", code="vault.exists")
    warnings = [
        f"the vault entry {entry.name} has no keeper, because its keepers were old nodes; "
        f"run `freecloud vault allow {entry.name}` with the old vault passphrase"
        for entry in logins
        if entry.keepers
    ]
    if logins:
        warnings.append(
            f"the logins for {listed(entry.name for entry in logins)} are shared with the old mesh, so they are not "
            "rotated automatically, and using an OAuth login here logs the old mesh out; once the old mesh is gone, "
            "run `freecloud vault rotate`"
        )
    return warnings


RULES = BackupRules(
    read={Stage.SETTINGS: _read},
    steps={"vault": Step(_restore, required(header="string", first_revision="integer", entries="object[]"))},
)
