"""Checks that a mesh is empty before a backup is restored into it, and records that the restore is in progress."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import suppress

from consensus.ledger.ledger_entries import NO_SECRET, Entry, PutSecret, RemoveSecret
from daemon.backup import MARKER
from daemon.backup.context import BackupContext
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.backup import RestoreTarget
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, MissingError, UsageError

NAMES_SHOWN = 5


async def describe(context: BackupContext) -> RestoreTarget:
    """Return the unfinished restore and the mesh's contents.

    Raises:
        NoQuorumError: The mesh has no leader.
    """
    core = context.core
    await core.ledger.read_barrier(deadline=change_deadline(core))
    holds = await _holds(context)
    if MARKER not in core.ledger.state.secrets:
        return {"archive_id": None, "finished": [], "holds": holds}
    marker = json.loads(SealedSecrets(core.ledger, core.keys).plain(MARKER))
    return {"archive_id": marker["archive_id"], "finished": marker["finished"], "holds": holds}


async def _holds(context: BackupContext) -> list[str]:
    """List what a restore could overwrite. API tokens, and a gateway's own certificate, stay beside restored ones."""
    kinds: dict[str, Iterable[str]] = {}
    for rules in context.rules:
        if rules.contents is not None:
            kinds |= await rules.contents(context)
    holds = [f"{kind} ({shown})" for kind, names in kinds.items() if (shown := listed(names))]
    return [*holds, "a vault"] if context.core.ledger.state.vault.header else holds


async def begin(context: BackupContext, archive_id: str, finished: str = "") -> RestoreTarget:
    """Mark the mesh, unless it has data or another restore has begun. The same archive may begin again.

    Args:
        finished: A section to record as restored.
    """
    if not re.fullmatch(r"[0-9A-Za-z-]{1,64}", archive_id):
        raise UsageError("invalid archive id")
    target = await describe(context)
    if target["archive_id"] is None and not target["holds"]:
        with suppress(ConflictError):  # another restore came first
            await _mark(context.core, archive_id, [], instead_of=NO_SECRET)
        target = await describe(context)
    if target["archive_id"] != archive_id:
        why = "another restore has begun" if target["archive_id"] else f"it has {', '.join(target['holds'])}"
        raise ConflictError("cannot restore into this mesh", why=why, code="backup.not-fresh")
    if finished and finished not in target["finished"]:
        target["finished"].append(finished)
        await _mark(context.core, archive_id, target["finished"])
    return target


async def _mark(core: NodeCore, archive_id: str, finished: list[str], instead_of: bytes = b"") -> None:
    value = json.dumps({"archive_id": archive_id, "finished": finished}).encode()
    await commit(core, PutSecret(SealedSecrets(core.ledger, core.keys).seal(MARKER, value), instead_of))


async def finish(context: BackupContext) -> RestoreTarget:
    with suppress(MissingError):  # a repeated request
        await commit(context.core, RemoveSecret(MARKER))
    return await describe(context)


async def commit(core: NodeCore, entry: Entry) -> None:
    """Propose an entry, and wait until this node has applied it."""
    deadline = change_deadline(core)
    committed = await core.ledger.propose(entry, deadline=deadline)
    await core.ledger.wait_index(committed.index, deadline=deadline)


def listed(names: Iterable[str]) -> str:
    ordered = sorted(names)
    rest = f" and {len(ordered) - NAMES_SHOWN} more" if len(ordered) > NAMES_SHOWN else ""
    return ", ".join(ordered[:NAMES_SHOWN]) + rest
