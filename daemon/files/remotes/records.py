"""The list of remotes (external storage buckets for extra copies of file chunks) in the cluster state.

The whole list is one encrypted record, so a change is atomic.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.documents.remotes import RemoteSettings
from daemon.files.remotes.messages import RECORD
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import ConflictError
from scheduler.providers.remote_entries import entry_of

ATTEMPTS = 10


@dataclass(frozen=True, slots=True)
class RemoteRecord:
    name: str
    kind: str
    settings: dict[str, str]  # as `storage.backends.settings` describes them
    prefix: str
    cap_bytes: int
    added_ms: int

    @property
    def entry(self) -> str:
        return entry_of(self.name)

    def describe(self) -> RemoteSettings:
        return {
            "name": self.name,
            "kind": self.kind,
            "endpoint": self.settings["endpoint"],
            "bucket": self.settings["bucket"],
            "prefix": self.prefix,
            "settings": self.settings,
            "cap_bytes": self.cap_bytes,
            "vault_entry": self.entry,
            "added_at": when(self.added_ms),
        }


Records = dict[str, RemoteRecord]


def read_records(core: NodeCore) -> Records:
    """Decrypt this node's copy, sorted by name.

    Raises:
        MissingError: This node does not have the key yet.
        DamagedError: The record cannot be decrypted.
    """
    if RECORD not in core.ledger.state.secrets:
        return {}
    found = json.loads(SealedSecrets(core.ledger, core.keys).plain(RECORD) or b"[]")
    fields = ("name", "kind", "settings", "prefix", "cap_bytes", "added_ms")  # a newer version may add others
    return {each["name"]: RemoteRecord(*(each[name] for name in fields)) for each in found}


async def change_records(core: NodeCore, change: Callable[[Records], Records], *, deadline: float) -> int:
    """Rewrite the list with compare-and-set, and return the index of the change in the Raft log."""
    ledger = core.ledger
    for _ in range(ATTEMPTS):
        await ledger.read_barrier(deadline=deadline)
        old = ledger.state.secrets.get(RECORD)
        listed = [asdict(record) for _, record in sorted(change(read_records(core)).items())]
        secret = SealedSecrets(ledger, core.keys).seal(RECORD, json.dumps(listed).encode() if listed else b"")
        try:
            committed = await ledger.propose(PutSecret(secret, old.mark if old else NO_SECRET), deadline=deadline)
        except ConflictError:
            continue
        await ledger.wait_index(committed.index, deadline=deadline)
        return committed.index
    raise ConflictError("cannot change the remotes", why="other clients keep changing them")
