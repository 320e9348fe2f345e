"""Reads and writes the backup schedule in the cluster state.

It is stored as an internal secret (encrypted, and not listed to users), so key rotation covers it like any other.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret
from daemon.backup.schedule.records import Record, decode, encode
from daemon.backup.schedule.service import RECORD
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError

ATTEMPTS = 10


def read_record(core: NodeCore) -> Record | None:
    """Decrypt this node's copy.

    Raises:
        MissingError: This node does not have the key yet.
        DamagedError: The record cannot be decrypted.
    """
    if RECORD not in core.ledger.state.secrets:
        return None
    return decode(SealedSecrets(core.ledger, core.keys).plain(RECORD))


async def change_record(core: NodeCore, change: Callable[[Record | None], Record | None]) -> Record | None:
    """Rewrite the record with compare-and-set, and return it. If `change` returns None, leave it and return None."""
    ledger, deadline = core.ledger, change_deadline(core)
    for _ in range(ATTEMPTS):
        await ledger.read_barrier(deadline=deadline)
        stored = ledger.state.secrets.get(RECORD)
        if (changed := change(read_record(core))) is None:
            return None
        secret = SealedSecrets(ledger, core.keys).seal(RECORD, encode(changed))
        try:
            committed = await ledger.propose(PutSecret(secret, stored.mark if stored else NO_SECRET), deadline=deadline)
        except ConflictError:
            continue
        await ledger.wait_index(committed.index, deadline=deadline)
        return changed
    raise ConflictError("cannot change the backup schedule", why="other nodes keep changing it")
