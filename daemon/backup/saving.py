"""Turns the cluster state into the records of a backup.

The kinds and their fields are a stored format: `daemon.backup.restoring` must read them in every later version.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from typing import Any

from consensus.ledger.ledger_packages import LOCKS
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.postgres_records import LEVEL as POSTGRES_LEVEL
from consensus.ledger.records import App, Release
from daemon.apps.domains.ownership import custom_domains, node_records, wildcard_suffixes
from daemon.apps.images.retention import images_of, kept_images
from daemon.apps.packages.locks import used_locks
from daemon.backup import left_behind
from daemon.backup.coverage import has_objects
from daemon.backup.secret_kinds import SCHEDULE, Treatment, treatment_of
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.files.cdn.service import PREFIX as PUBLIC_BUCKET
from daemon.files.remotes.records import read_records
from daemon.files.s3.management import has_bucket
from daemon.postgres.service import PostgresService
from daemon.secrets.bucket_keys import PREFIX as BUCKET_DATA_KEY
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql.instances import Instances
from daemon.web.sign_ins import is_browser
from mesh.errors import DamagedError, UpgradeNeeded, UsageError
from query.attached.instances import MANAGED
from scheduler.manifest.container_spec import CONTAINERS_LEVEL
from scheduler.manifest.manifest import DIRECT, decode_manifest
from storage.objects.service import Files

Record = tuple[str, dict[str, Any]]

SECTIONS = ("settings", "postgres", "postgres-apps", "apps")

WARNING = "warning"
"""The kind of a record that the command shows, and does not store."""


async def read_section(
    core: NodeCore, files: Files, instances: Instances, postgres: PostgresService, section: str, level: int
) -> list[Record]:
    """Return a section's records, in the order of restoring. They are all of one instant.

    Args:
        level: The feature level of the command that asks, or 0 if it is too old to say.
    """
    if section not in SECTIONS:
        raise UsageError(f"parameter 'section' must be one of {', '.join(SECTIONS)}")
    await core.ledger.read_barrier(deadline=change_deadline(core))
    managed = core.ledger.state.postgres
    if managed.databases and level < POSTGRES_LEVEL:
        why = "this version of the command would leave out the databases of the managed PostgreSQL server"
        raise UpgradeNeeded("cannot back up this mesh", why=why, hint="upgrade the `freecloud` command")
    if section == "postgres-apps":
        apps = dict.fromkeys(managed.unfinished) | {name: each.app for name, each in managed.databases.items()}
        return [("binding", {"name": name, "app": app}) for name, app in apps.items()]
    if section == "postgres":
        if managed.server is None:
            return []
        from daemon.backup.postgres import read_server

        return await read_server(postgres.node)
    if section == "settings":
        servers = await _servers(core, instances)
        return [*_vault(core.ledger.state), *_tokens(core.ledger.state), *servers]
    state = core.ledger.state
    images = list(_images(state))
    if images and level < CONTAINERS_LEVEL:
        why = "this version of the command would leave out the container images"
        raise UpgradeNeeded("cannot back up this mesh", why=why, hint="upgrade the `freecloud` command")
    records = [
        *images,
        *_secrets(core, Treatment.BEFORE_APPS),
        *_public_buckets(core),
        *_package_locks(state),
        *(("app", _app(state, app)) for _, app in sorted(state.apps.items())),
        *_domains(state),
        *_secrets(core, Treatment.AFTER_APPS),
        *_sites(state),
        *_remotes(core),
        ("old_nodes", _old_nodes(state)),
        *(_omitted(name, "this version does not know its kind") for name in state.secrets if not treatment_of(name)),
    ]
    if level >= left_behind.LEVEL:
        gossiped = [observed(core, node).record for node in state.active_members()]
        found = left_behind.left_behind(state, wall_ms(), gossiped, has_objects=has_objects(files))
        records.append(("left_behind", found))
    return [each for each in records if each[0] != "bucket_settings" or await _bucket_exists(files, each[1])]


def _vault(state: LedgerState) -> Iterator[Record]:
    vault = state.vault
    if vault.header:
        entries = [{"name": name, "encrypted": _text(each.encrypted)} for name, each in sorted(vault.entries.items())]
        yield "vault", {"header": _text(vault.header), "first_revision": vault.first_revision, "entries": entries}


def _tokens(state: LedgerState) -> Iterator[Record]:
    """Save the API tokens. A browser's sign-in is tied to the address of an old node."""
    tokens = [token for _, token in sorted(state.tokens.items()) if not is_browser(token.token_id)]
    for token in tokens:
        times = {"created_ms": token.created_ms, "expires_ms": token.expires_ms}
        rights = {"secret_hash": _text(token.secret_hash), "scopes": token.scopes}
        yield "token", {"id": token.token_id, "name": token.name, **rights, **times}


async def _servers(core: NodeCore, instances: Instances) -> list[Record]:
    records: list[Record] = []
    for name, (_, instance) in (await instances.read()).items():
        if instance.role == MANAGED:  # the `postgres` section has it
            continue
        if instance.secret not in core.ledger.state.secrets:
            records.append((WARNING, {"text": f"the attached server {name} is not in the backup: it has no URL"}))
        elif not instance.is_detaching:
            url = instances.sealed.plain(instance.secret).decode()
            fields = {"name": name, "url": url, "size_bytes": instance.size or None, "id": instance.id}
            allowed = {"allow_direct": True} if DIRECT + name in core.ledger.state.secrets else {}
            records.append(("attached_server", fields | allowed))
    return records


def _secrets(core: NodeCore, treatment: Treatment) -> Iterator[Record]:
    sealed = SealedSecrets(core.ledger, core.keys)
    for name, record in sorted(core.ledger.state.secrets.items()):
        if treatment_of(name) is treatment:
            try:
                yield "secret", {"name": name, "value": _text(sealed.plain(name)), "updated_ms": record.updated_ms}
            except DamagedError:
                yield _omitted(name, "it cannot be decrypted")


def _public_buckets(core: NodeCore) -> Iterator[Record]:
    sealed, secrets = SealedSecrets(core.ledger, core.keys), core.ledger.state.secrets
    for name in sorted(secrets):
        if name.startswith(PUBLIC_BUCKET) and BUCKET_DATA_KEY + name.removeprefix(PUBLIC_BUCKET) in secrets:
            try:
                settings = sealed.plain(name).decode()
            except DamagedError:
                yield _omitted(name, "it cannot be decrypted")
            else:
                yield "bucket_settings", {"bucket": json.loads(settings)["bucket"], "settings": settings}


async def _bucket_exists(files: Files, fields: dict[str, Any]) -> bool:
    """Check the id. An interrupted removal leaves settings behind, which would open a new bucket of the same name."""
    name, bucket_id = fields["bucket"], json.loads(fields["settings"])["bucket_id"]
    return await has_bucket(files, name) and files.bucket(name).bucket_id == bucket_id


def _app(state: LedgerState, app: App) -> dict[str, Any]:
    """Describe an app with its releases. The command stores each release as an entry of its own, with its source."""
    releases = [release for (name, _), release in sorted(state.releases.items()) if name == app.name]
    has_command = decode_manifest(state.releases[app.name, app.current].manifest).release_command
    return {
        "name": app.name,
        "is_held": bool(has_command) and app.current not in state.runs.of(app.name).released,
        "current": app.current,
        "previous_stable": app.previous_stable,
        "replicas": app.replicas,
        **({"is_stopped": True} if state.moves.is_stopped_by_user(app.name) else {}),  # older versions refuse it
        "state": app.state.value,
        "reason": app.reason,
        "cron_slots": [{"job": job, "used_ms": used} for job, used in state.runs.of(app.name).slots],
        "releases": [_release(state, release) for release in releases],
    }


def _release(state: LedgerState, release: Release) -> dict[str, Any]:
    runs = state.runs.of(release.app)
    run, is_released = runs.release_run(release.number), release.number in runs.released
    return {
        "number": release.number,
        "bundle": release.bundle,
        "bundle_bytes": release.bundle_bytes,
        "manifest": _text(release.manifest),  # versioned; the text alone lacks the secrets that a deploy adds
        "manifest_text": release.manifest_text,
        "created_ms": release.created_ms,
        "is_released": is_released,
        "released_ms": run.ended_ms if run and is_released else 0,
    }


def _images(state: LedgerState) -> Iterator[Record]:
    """List the images that the mesh keeps. The command fetches and stores their blobs."""
    for digest, releases in kept_images(state).items():
        architecture = next(each.architecture for each in images_of(releases[0]) if each.digest == digest)
        named = [
            {"app": each.app, "number": each.number, "is_current": state.apps[each.app].current == each.number}
            for each in releases
        ]
        yield "image", {"digest": digest, "architecture": architecture, "releases": named}


def _domains(state: LedgerState) -> Iterator[Record]:
    for name, app in sorted(custom_domains(state).items()):
        record = state.domains.records.get(name)
        by_command = record is not None and record.app == app and record.by_command
        yield "domain", {"name": name, "app": app, "by_command": by_command}


def _package_locks(state: LedgerState) -> Iterator[Record]:
    for lock in used_locks(state):
        yield "package_lock", {"lock": _text(LOCKS.encode(lock))}


def _sites(state: LedgerState) -> Iterator[Record]:
    for _, site in sorted(state.sites.records.items()):
        place = {"provider": site.provider, "name": site.name, "workspace": site.workspace, "site_id": site.site_id}
        yield "site", {"app": site.app, **place, "url": site.url, "project": site.project}


def _remotes(core: NodeCore) -> Iterator[Record]:
    for remote in read_records(core).values():
        place = {"prefix": remote.prefix, "cap_bytes": remote.cap_bytes, "added_ms": remote.added_ms}
        yield "remote", {"name": remote.name, "kind": remote.kind, "settings": remote.settings, **place}


def _old_nodes(state: LedgerState) -> dict[str, Any]:
    """List the things that belong to the old nodes, so that a restore can name them."""
    members = state.active_members()
    hosted = {member.name for node_id, member in members.items() if node_id in state.hosted}
    hosted |= {record.name for record in state.services.records.values()}
    others = {member.name for member in members.values() if not member.trusted} - hosted
    gateways = [each for each in members.values() if each.trusted and any("://" in one for one in each.addresses)]
    return {
        "hosted": sorted(hosted),
        "untrusted": sorted(others),
        "gateways": sorted(each.name for each in gateways),
        "domain_suffixes": wildcard_suffixes(state),
        "had_https": any(record.settings.https_port for record in node_records(state)),
        "had_schedule": SCHEDULE in state.secrets,
        "api_tokens": sum(not is_browser(token_id) for token_id in state.tokens),
    }


def _omitted(name: str, why: str) -> Record:
    return WARNING, {"text": f"the secret {name} is not in the backup: {why}"}


def _text(content: bytes) -> str:
    return base64.b64encode(content).decode()
