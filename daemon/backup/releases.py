"""Restores an app's releases under their old numbers. The current release comes first, and creates the app."""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import Any

from consensus.ledger.apply_apps import REPLICAS_MAX
from consensus.ledger.features.ports import with_ports
from consensus.ledger.features.runs import RestoreRelease, for_runs
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release, ReleaseState
from daemon.backup.context import BackupContext
from daemon.backup.target import commit
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.files.s3.management import ensure_bucket
from daemon.web.validation import check, schema
from mesh.names import NodeId
from scheduler.bundles.retention import COPIES
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.published import published
from scheduler.service import PUSH_S

DATABASE_S = 60.0

_APP = {
    "name": "string",
    "current": "integer",
    "previous_stable": "integer",
    "replicas": "integer",
    "state": "string",
    "reason": "string",
    "cron_slots": "object[]",
}
_RELEASE = {
    **dict.fromkeys(("number", "bundle_bytes", "created_ms", "released_ms"), "integer"),
    **dict.fromkeys(("bundle", "manifest", "manifest_text"), "string"),
    "is_released": "boolean",
}


def read_release(fields: dict[str, Any]) -> Release:
    """Check the header of a `release` entry, and return the release without holders."""
    saved, kept = fields["app"], fields["release"]
    check(saved, schema(tuple(_APP), **_APP, is_stopped="boolean"))
    check(kept, schema(tuple(_RELEASE), **_RELEASE, completed="integer"))
    for each in saved["cron_slots"]:
        check(each, schema(("job", "used_ms"), job="string", used_ms="integer[]"))
    source, encoded = (kept["bundle"], kept["bundle_bytes"]), base64.b64decode(kept["manifest"], validate=True)
    return Release(saved["name"], kept["number"], *source, encoded, kept["manifest_text"], kept["created_ms"], ())


async def restore_release(context: BackupContext, fields: dict[str, Any]) -> list[str]:
    saved, kept, release = fields["app"], fields["release"], read_release(fields)
    name, number = release.app, release.number
    manifest, state = decode_manifest(release.manifest), ReleaseState(saved["state"])
    is_stopped = bool(saved.get("is_stopped"))
    app = App(name, saved["current"], saved["previous_stable"], saved["replicas"], state, saved["reason"], 0, 1)
    warnings = _missing_labels(context.core.ledger.state, manifest) if number == app.current else []
    if not context.bundles.has(kept["bundle"]):
        warnings.append(f"release {number} of {name} cannot run: its source is not in the backup")
    if number == app.current and manifest.release_command and not kept["is_released"]:
        app = replace(app, state=ReleaseState.FAILED, reason="its release command had not succeeded before the backup")
        warnings.append(f"the release command of {name} had not succeeded when the backup was made; deploy it again")
    if (name, number) in context.core.ledger.state.releases:
        return warnings
    if number == app.current:
        warnings += await _open_resources(context, manifest)
    release = replace(release, holders=await _copy_source(context, release.bundle))
    slots = tuple((each["job"], tuple(each["used_ms"])) for each in saved["cron_slots"])
    completed = min(kept.get("completed") or 0, REPLICAS_MAX)
    entry = for_runs(RestoreRelease(app, release, kept["is_released"], slots, is_stopped, completed))
    await commit(context.core, with_ports(entry, published(manifest).items()))
    return warnings


async def _open_resources(context: BackupContext, manifest: Manifest) -> list[str]:
    """Give the app's role its password, as a deploy does. An app newer than the saved data also gets its bucket."""
    name, deadline = manifest.name, change_deadline(context.core, DATABASE_S)
    if manifest.bucket:
        await ensure_bucket(context.files, manifest.bucket, deadline)
    if manifest.engine and manifest.engine not in await context.instances.read():
        cure = f"run `freecloud db attach {manifest.engine} --database`, and deploy the app again"
        return [f"{name} uses the attached database {manifest.engine}, which is not in the backup; {cure}"]
    if manifest.engine:
        await context.app_databases.open_engine(name, manifest.engine, context.instances, deadline=deadline)
    elif manifest.has_database:
        await context.app_databases.open(name, deadline=deadline)
    return []


async def _copy_source(context: BackupContext, bundle: str) -> tuple[NodeId, ...]:
    """Store the source on another always-on node if there is one, and return the nodes that have it."""
    if not context.bundles.has(bundle):
        return ()
    me, members = context.core.identity.node_id, context.core.ledger.state.active_members()
    others = [each for each, member in sorted(members.items()) if member.is_always_on and each != me]
    alive = [each for each in others if observed(context.core, each).state == "alive"]
    alive.sort(key=lambda each: members[each].zone == members[me].zone)
    return me, *await context.bundle_exchange.push(bundle, alive, COPIES - 1, deadline=deadline_in(PUSH_S))


def _missing_labels(state: LedgerState, manifest: Manifest) -> list[str]:
    if any(set(manifest.constraints) <= set(member.labels) for member in state.active_members().values()):
        return []
    labels = " ".join(f"{key}={value}" for key, value in manifest.constraints)
    return [f"{manifest.name} needs a node with the labels {labels}; run `freecloud nodes label NODE {labels}`"]
