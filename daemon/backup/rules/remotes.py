"""Saves and restores the settings of remotes. Their credentials are in the vault."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required
from daemon.cluster.leader_wait import change_deadline
from daemon.files.remotes.records import RemoteRecord, change_records, read_records
from scheduler.providers.remote_entries import restored_prefix


def _read(context: BackupContext) -> Iterator[Record]:
    for remote in read_records(context.core).values():
        place = {"prefix": remote.prefix, "cap_bytes": remote.cap_bytes, "added_ms": remote.added_ms}
        yield "remote", {"name": remote.name, "kind": remote.kind, "settings": remote.settings, **place}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    """Add a remote under this mesh's own prefix, so that its cleanup never deletes the old mesh's chunks."""
    mesh = context.core.ledger.state.mesh
    assert mesh is not None, "the read barrier has passed"
    remote = replace(RemoteRecord(**fields), prefix=restored_prefix(fields["prefix"], mesh.mesh_id))
    await change_records(
        context.core, lambda known: {remote.name: remote, **known}, deadline=change_deadline(context.core)
    )
    return [
        f"remote {remote.name} has no keeper; run `freecloud vault allow {remote.entry}` with the old vault passphrase",
        f"remote {remote.name} gets new copies under {remote.prefix}; the old mesh's copies stay until you delete them",
    ]


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"remotes": read_records(context.core)}


RULES = BackupRules(
    read={Stage.AFTER_APPS: _read},
    steps={
        "remote": Step(
            _restore,
            required(
                name="string",
                kind="string",
                settings="object",
                prefix="string",
                cap_bytes="integer",
                added_ms="integer",
            ),
        )
    },
    contents=_contents,
)
