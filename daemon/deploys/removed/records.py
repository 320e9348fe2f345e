"""The record of a removed app, with its last release and its secrets.

The record is compressed JSON in an internal secret, so key rotation and backups cover it, and no replica can get it.
A record that is too large for one secret continues in `removed:APP:1` and so on.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Mapping
from dataclasses import field, replace

from consensus.ledger.ledger_entries import PutSecret
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.removed import PREFIX
from daemon.secrets.app_secrets import BYTES_MAX, AppSecrets, Variable
from daemon.secrets.records import delete_secret
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError
from mesh.names import NodeId
from scheduler.ingress.guarded_apps import settings_after_rollback
from scheduler.manifest.manifest import Manifest, bucket_secret, decode_manifest, encode_manifest
from scheduler.manifest.settings import VARIABLE


@dataclass(frozen=True, slots=True)
class RemovedApp:
    """An app as it was at its removal."""

    release: Release = field(repr=False)  # the last current one; its source is not kept
    removed_ms: int
    buckets: tuple[str, ...]  # those for which it had an access key
    nodes: tuple[NodeId, ...]  # those that ran it, and may still find data in a replica's folder
    secrets: Mapping[str, Variable] = field(repr=False)

    @property
    def name(self) -> str:
        return self.release.app

    @property
    def manifest(self) -> Manifest:
        return decode_manifest(self.release.manifest)

    @property
    def entry(self) -> str:
        """The catalog entry that it was installed from, or ""."""
        installed = self.manifest.installation
        return "" if installed is None else installed.entry

    @property
    def settings(self) -> list[str]:
        """The keys of its stored settings, which include the answers to a catalog entry's questions."""
        return [key for key, _ in self.manifest.stored]

    @property
    def answers(self) -> dict[str, str]:
        """The variables among its stored settings."""
        stored = self.manifest.stored
        return {key.removeprefix(VARIABLE): value for key, value in stored if key.startswith(VARIABLE) and value}


def record_of_running(core: NodeCore, name: str) -> RemovedApp:
    """Return the record that an existing app would leave. It has no secrets if they cannot be decrypted.

    Raises:
        MissingError: This node does not have the data key yet.
    """
    state = core.ledger.state
    app = state.apps[name]
    release = state.releases[name, app.current]
    manifest = decode_manifest(release.manifest)
    stored = _without_publication(manifest) | settings_after_rollback(state, name, is_deploy=True)
    if stored != dict(manifest.stored):
        manifest = replace(manifest, stored=tuple(sorted(stored.items())))
        release = replace(release, manifest=encode_manifest(manifest))
    try:
        secrets = AppSecrets(core.ledger, SealedSecrets(core.ledger, core.keys)).in_use(name)
    except DamagedError:  # only the removal can delete them, so they must not prevent it
        secrets = {}
    return RemovedApp(
        release=replace(release, holders=()),
        removed_ms=wall_ms(),
        buckets=keyed_buckets(state, name),
        nodes=tuple(sorted({each.node for each in state.assignments.values() if each.app == name})),
        secrets=secrets,
    )


def _without_publication(manifest: Manifest) -> dict[str, str | None]:
    """Return the stored settings, except those that would open the next app of this name to outside visitors."""
    stored = dict(manifest.stored)
    if manifest.public:
        stored.pop("public", None)
    if manifest.domains:
        stored.pop("domains", None)
    return stored


def keyed_buckets(state: LedgerState, app: str) -> tuple[str, ...]:
    """List the buckets for which an app has an access key."""
    prefix = bucket_secret(app, "")
    return tuple(sorted(name.removeprefix(prefix) for name in state.secrets if name.startswith(prefix)))


def recorded_names(state: LedgerState) -> list[str]:
    """List the apps that have a record. An app may exist too, during its removal or after its next deploy."""
    return sorted({name.split(":")[1] for name in state.secrets if name.startswith(PREFIX)})


def read_removed(core: NodeCore, name: str) -> RemovedApp | None:
    """Return this node's copy of an app's record, if there is one.

    Raises:
        DamagedError: The record cannot be read.
        MissingError: This node does not have the data key yet.
    """
    if PREFIX + name not in core.ledger.state.secrets:
        return None
    sealed = SealedSecrets(core.ledger, core.keys)
    return decode(name, b"".join(sealed.plain(part) for part in _stored_parts(core.ledger.state, name)))


def damage_warnings(core: NodeCore) -> list[str]:
    """Name the removed apps whose records cannot be read."""
    warnings = []
    for name in recorded_names(core.ledger.state):
        try:
            read_removed(core, name)
        except (DamagedError, MissingError) as error:
            cure = "a backup from before may have them"
            warnings.append(f"cannot read the secrets and settings of the removed app {name} ({error.what}); {cure}")
    return warnings


async def write_removed(core: NodeCore, record: RemovedApp) -> None:
    """Store an app's record, in place of an earlier one."""
    encoded, sealed, deadline = encode(record), SealedSecrets(core.ledger, core.keys), change_deadline(core)
    parts = {
        _part_name(record.name, number): encoded[start : start + BYTES_MAX]
        for number, start in enumerate(range(0, len(encoded), BYTES_MAX))
    }
    for name in reversed(parts):  # the record exists once its first part does
        committed = await core.ledger.propose(PutSecret(sealed.seal(name, parts[name])), deadline=deadline)
        await core.ledger.wait_index(committed.index, deadline=deadline)
    await _delete(core, [name for name in _stored_parts(core.ledger.state, record.name) if name not in parts])


async def delete_removed(core: NodeCore, name: str) -> None:
    await _delete(core, _stored_parts(core.ledger.state, name))


async def _delete(core: NodeCore, parts: list[str]) -> None:
    deadline = change_deadline(core)
    for part in parts:
        await delete_secret(core.ledger, part, deadline=deadline)


def _part_name(app: str, number: int) -> str:
    return f"{PREFIX}{app}:{number}" if number else PREFIX + app


def _stored_parts(state: LedgerState, app: str) -> list[str]:
    """List the secrets that hold a record, in order. The limits on manifests and secrets allow fewer than ten."""
    return sorted(name for name in state.secrets if name == PREFIX + app or name.startswith(f"{PREFIX}{app}:"))


def encode(record: RemovedApp) -> bytes:
    """Encode a record. This is a stored format."""
    release = record.release
    fields = {
        "number": release.number,
        "bundle": release.bundle,
        "manifest": base64.b64encode(release.manifest).decode(),
        "manifest_text": release.manifest_text,
        "created_ms": release.created_ms,
        "removed_ms": record.removed_ms,
        "buckets": record.buckets,
        "nodes": record.nodes,
        "secrets": dict(record.secrets),
    }
    return zlib.compress(json.dumps(fields).encode())


def decode(name: str, encoded: bytes) -> RemovedApp:
    """Decode the record of the app `name`. Raises DamagedError."""
    try:
        fields = json.loads(zlib.decompress(encoded))
        release = Release(
            app=name,
            number=fields["number"],
            bundle=fields["bundle"],
            bundle_bytes=0,
            manifest=base64.b64decode(fields["manifest"]),
            manifest_text=fields["manifest_text"],
            created_ms=fields["created_ms"],
            holders=(),
        )
        return RemovedApp(
            release=release,
            removed_ms=fields["removed_ms"],
            buckets=tuple(fields["buckets"]),
            nodes=tuple(fields["nodes"]),
            secrets={key: Variable(*value) for key, value in fields["secrets"].items()},
        )
    except (zlib.error, ValueError, TypeError, KeyError) as error:
        raise DamagedError(f"cannot read the record of the removed app {name}", why=type(error).__name__) from error
