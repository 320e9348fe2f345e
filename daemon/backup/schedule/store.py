"""Reads and writes the backup schedule, which is an internal secret in the cluster state."""

from __future__ import annotations

from collections.abc import Callable

from daemon.backup.schedule.messages import RECORD
from daemon.backup.schedule.records import Record, decode, encode
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.records import change_secret, read_secret
from mesh.errors import MissingError


def read_record(core: NodeCore) -> Record | None:
    """Decrypt this node's copy. Raises as `read_secret` does."""
    content = read_secret(core.ledger, core.keys, RECORD)
    return None if content is None else decode(content)


def require_record(core: NodeCore) -> Record:
    if (record := read_record(core)) is None:
        raise no_schedule()
    return record


def no_schedule() -> MissingError:
    hint = "run `freecloud backup schedule set` on a trusted node's machine"
    return MissingError("this mesh has no backup schedule", hint=hint)


async def change_record(core: NodeCore, change: Callable[[Record | None], Record | None]) -> Record | None:
    """Rewrite the record with compare-and-set, and return it. If `change` returns None, leave it and return None."""

    def encoded(content: bytes | None) -> bytes | None:
        changed = change(None if content is None else decode(content))
        return None if changed is None else encode(changed)

    stored = await change_secret(core.ledger, core.keys, RECORD, encoded, deadline=change_deadline(core))
    return None if stored is None else decode(stored)
