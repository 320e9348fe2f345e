"""Reads and rewrites a feature's record that is stored as an internal secret, so that key rotation covers it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret, RemoveSecret
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, MissingError

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger

ATTEMPTS = 10


def read_secret(ledger: Ledger, keys: KeyHolder, name: str) -> bytes | None:
    """Decrypt this node's copy, if there is one.

    Raises:
        MissingError: This node does not have the key yet.
        DamagedError: The record cannot be decrypted.
    """
    return SealedSecrets(ledger, keys).plain(name) if name in ledger.state.secrets else None


async def change_secret(
    ledger: Ledger, keys: KeyHolder, name: str, change: Callable[[bytes | None], bytes | None], *, deadline: float
) -> bytes | None:
    """Rewrite a record with compare-and-set, and return it. If `change` returns None, leave it and return None."""
    for _ in range(ATTEMPTS):
        await ledger.read_barrier(deadline=deadline)
        stored = ledger.state.secrets.get(name)
        if (changed := change(read_secret(ledger, keys, name))) is None:
            return None
        secret = SealedSecrets(ledger, keys).seal(name, changed)
        try:
            committed = await ledger.propose(PutSecret(secret, stored.mark if stored else NO_SECRET), deadline=deadline)
        except ConflictError:
            continue
        await ledger.wait_index(committed.index, deadline=deadline)
        return changed
    raise ConflictError(f"cannot change the record {name}", why="other nodes keep changing it")


async def delete_secret(ledger: Ledger, name: str, *, deadline: float) -> None:
    """Delete a record, unless another node has."""
    with suppress(MissingError):
        committed = await ledger.propose(RemoveSecret(name), deadline=deadline)
        await ledger.wait_index(committed.index, deadline=deadline)
