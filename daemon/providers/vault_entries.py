"""Checks the encrypted vault entries that a client or a backup supplies."""

from __future__ import annotations

from consensus.ledger.features import vault as ledger_vault
from daemon.web.validation import decode_base64
from mesh.errors import DamagedError, UsageError
from scheduler.providers.vault.keys import verify_entry
from scheduler.providers.vault.layout import Header, parse_entry


def verified_entry(header: Header, name: str, text: str) -> ledger_vault.VaultEntry:
    """Check an entry's signatures, so that a faulty client cannot replace a credential with unreadable bytes."""
    encrypted = decode_base64(text, "encrypted")
    try:
        entry = parse_entry(encrypted, name)
        verify_entry(header, entry)
    except DamagedError as error:
        raise UsageError(f"invalid vault entry {name[:40]!r}", why=error.why, code="vault.invalid") from error
    metadata = entry.revision, entry.grant.revision, entry.kind, entry.rotation, entry.issued_ms, entry.exposed
    return ledger_vault.VaultEntry(name, *metadata, entry.keeper_ids, encrypted)
