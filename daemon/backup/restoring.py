"""Writes the records of a backup into the cluster state.

Each step keeps what already exists, so an interrupted restore can be repeated. A step returns warnings for the user.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import replace
from importlib import import_module
from typing import Any

from consensus.ledger.ledger_domains import AddDomain, for_domains
from consensus.ledger.ledger_entries import NO_SECRET, PutApiToken, PutSecret
from consensus.ledger.ledger_packages import LOCKS, PackageLock, PutLock, for_packages
from consensus.ledger.ledger_sites import PutSite, SiteRecord, for_sites
from consensus.ledger.ledger_vault import RestoreVault, for_vault
from consensus.ledger.records import ApiToken
from daemon.apps.domains.ownership import node_records, wildcard_suffixes
from daemon.backup import MARKER, releases
from daemon.backup.context import RestoreContext
from daemon.backup.secret_kinds import Treatment, treatment_of
from daemon.backup.target import commit, listed
from daemon.cluster.leader_wait import change_deadline
from daemon.files.cdn.settings import decode as decode_settings
from daemon.files.remotes.records import RemoteRecord, change_records
from daemon.files.s3.management import has_bucket
from daemon.monitoring.export.service import RECORD as DESTINATIONS
from daemon.providers.keeper.notices import restored_login
from daemon.providers.vault_entries import verified_entry
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql import attaching, direct_access
from daemon.web.validation import check, parse, schema
from mesh.errors import ConflictError, FreecloudError, UpgradeNeeded, UsageError
from query.attached.address import parse_url
from scheduler.providers.remote_entries import remote_of, restored_prefix
from scheduler.providers.vault.keys import read_header

Fields = dict[str, Any]


async def restore(context: RestoreContext, kind: str, text: str) -> list[str]:
    """Restore one record, given as JSON."""
    if kind not in STEPS:
        why = f"it has items of the unknown kind {kind[:40]!r}"
        raise UpgradeNeeded("cannot restore this backup", why=why, hint="upgrade this node")
    step, shape = STEPS[kind]
    fields = parse(text.encode(), shape)
    await context.core.ledger.read_barrier(deadline=change_deadline(context.core))
    if MARKER not in context.core.ledger.state.secrets:
        raise UsageError("no restore is in progress", hint="use `freecloud backup restore`")
    try:
        return await step(context, fields)
    except ValueError as error:  # its text could quote a secret
        raise UsageError(f"invalid {kind} in the backup", why="a field is malformed") from error


async def _secret(context: RestoreContext, fields: Fields) -> list[str]:
    name, value = fields["name"], base64.b64decode(fields["value"], validate=True)
    if treatment_of(name) not in (Treatment.BEFORE_APPS, Treatment.AFTER_APPS):
        raise UsageError(f"cannot restore the secret {name[:80]!r}", why="backups do not copy secrets of this kind")
    releases.check_secret_level(context.core.ledger.state, name)
    known = context.core.ledger.state.secrets.get(name)
    sealed = SealedSecrets(context.core.ledger, context.core.keys)
    # Removing the last destination leaves an empty record.
    if known is None or (name == DESTINATIONS and not sealed.plain(name)):
        record = replace(sealed.seal(name, value), updated_ms=fields["updated_ms"])
        await commit(context.core, PutSecret(record, known.mark if known else NO_SECRET))
    if name == DESTINATIONS and value:
        return ["this mesh sends to the old mesh's telemetry destinations; in a drill, see `freecloud telemetry list`"]
    return []


async def _token(context: RestoreContext, fields: Fields) -> list[str]:
    secret_hash = base64.b64decode(fields["secret_hash"], validate=True)
    times = fields["created_ms"], fields["expires_ms"]
    token = ApiToken(fields["id"], fields["name"], secret_hash, tuple(fields["scopes"]), *times)
    known = context.core.ledger.state.tokens.get(token.token_id)
    if known is None:
        await commit(context.core, PutApiToken(token))
    elif known != token:
        return [f"the API token {token.name!r} was not restored: a token of this mesh has its id"]
    return []


async def _vault(context: RestoreContext, fields: Fields) -> list[str]:
    """Restore the vault. Its logins are not rotated automatically, because that would revoke the old mesh's tokens."""
    encoded = base64.b64decode(fields["header"], validate=True)
    header, sealed = read_header(encoded), SealedSecrets(context.core.ledger, context.core.keys)
    for each in fields["entries"]:
        check(each, _all(name="string", encrypted="string"))
    entries = tuple(verified_entry(header, each["name"], each["encrypted"]) for each in fields["entries"])
    logins = [entry for entry in entries if not remote_of(entry.name)]
    if not context.core.ledger.state.vault.header:
        for entry in logins:
            await commit(context.core, PutSecret(sealed.seal(restored_login(entry), b"")))
        await commit(context.core, for_vault(RestoreVault(fields["first_revision"] - 1, encoded, entries)))
    elif context.core.ledger.state.vault.header != encoded:
        raise ConflictError("cannot restore the vault", why="this mesh has another one", code="vault.exists")
    warnings = [
        f"the vault entry {entry.name} has no keeper, because its keepers were old nodes; "
        f"run `freecloud vault allow {entry.name}` with the old vault passphrase"
        for entry in logins
        if entry.keepers
    ]
    if logins:
        warnings.append(
            f"the logins for {listed(entry.name for entry in logins)} are shared with the old mesh, so they are not "
            "rotated automatically, and using an OAuth login here logs the old mesh out; once the old mesh is gone, "
            "run `freecloud vault rotate`"
        )
    return warnings


async def _attached_server(context: RestoreContext, fields: Fields) -> list[str]:
    """Attach a server under a new id. A holder thus gets a new schema, and the old mesh's shards stay as they are."""
    name, size, address = fields["name"], fields.get("size_bytes"), parse_url(fields["url"])
    known = (await context.instances.read()).get(name)
    warnings = []
    if known is None or known[1].secret not in context.core.ledger.state.secrets:
        try:
            await attaching.attach(context.core, context.instances, name, address, size, known is not None)
        except FreecloudError as error:
            if error.stable_code not in ("instance.unreachable", "instance.refused"):
                raise
            if size is not None:  # it would be given shards that it cannot store
                cure = f"run `freecloud db attach {name} --size {size}` when it is back"
                return [f"the shard holder {name} was not attached: {error.why}; {cure}"]
            await attaching.store_instance(context.core, context.instances, name, address, None, known or (0, None))
            cure = f"if it has moved, run `freecloud db attach {name} --database --replace`"
            warnings.append(f"the attached database {name} does not accept a login: {error.why}; {cure}")
    if fields.get("allow_direct"):
        await direct_access.allow(context.core, context.instances, (await context.instances.read())[name][1])
    if size is None:
        return [*warnings, f"the attached database {name} at {address.place} is the same one that the old mesh uses"]
    return [
        f"the shard holder {name} stores this mesh's shards in a new schema; once the old mesh is gone, run "
        f"`DROP SCHEMA freecloud_{fields['id']} CASCADE` at {address.place}"
    ]


async def _bucket_settings(context: RestoreContext, fields: Fields) -> list[str]:
    name, saved = fields["bucket"], decode_settings(fields["settings"].encode())
    if not await has_bucket(context.files, name):
        return [f"the public, CORS and CDN settings of bucket {name} were not restored: it is not in the backup"]
    await context.cdn.directory().change(
        name, lambda old: replace(saved, bucket_id=old.bucket_id), deadline=change_deadline(context.core)
    )
    return [f"point the CDN of bucket {name} ({listed(saved.cdn.urls)}) to this mesh's S3 port"] if saved.cdn else []


async def _domain(context: RestoreContext, fields: Fields) -> list[str]:
    name, app = fields["name"], fields["app"]
    try:
        await commit(context.core, for_domains(AddDomain(name, app, fields["by_command"])))
    except FreecloudError as error:
        if error.stable_code != "domain.taken":
            raise
        return [f"domain {name} was not restored for app {app}: {error.what}"]
    return []


async def _package_lock(context: RestoreContext, fields: Fields) -> list[str]:
    lock = LOCKS.decode(base64.b64decode(fields["lock"], validate=True), PackageLock)
    await commit(context.core, for_packages(PutLock(lock)))
    return []


async def _site(context: RestoreContext, fields: Fields) -> list[str]:
    site = SiteRecord(**fields)
    if (site.app, site.provider) not in context.core.ledger.state.sites.records:
        await commit(context.core, for_sites(PutSite(site, "")))
    return [
        f"the site {site.name} at {site.provider} is shared with the old mesh: deploying or removing it affects both"
    ]


async def _remote(context: RestoreContext, fields: Fields) -> list[str]:
    """Add a remote under this mesh's own prefix, so that its cleanup never deletes the old mesh's chunks."""
    mesh = context.core.ledger.state.mesh
    assert mesh is not None, "the read barrier has passed"
    remote = RemoteRecord(**fields | {"prefix": restored_prefix(fields["prefix"], mesh.mesh_id)})
    await change_records(
        context.core, lambda known: {remote.name: remote, **known}, deadline=change_deadline(context.core)
    )
    return [
        f"remote {remote.name} has no keeper; run `freecloud vault allow {remote.entry}` with the old vault passphrase",
        f"remote {remote.name} gets new copies under {remote.prefix}; the old mesh's copies stay until you delete them",
    ]


async def _old_nodes(context: RestoreContext, fields: Fields) -> list[str]:
    """Name what belonged to the old nodes and has to be set up again."""
    state, warnings = context.core.ledger.state, []
    if fields["api_tokens"]:
        pin = hashlib.sha256(context.core.identity.certificate).hexdigest()
        warnings.append(
            "API tokens stay valid, but each ends with the certificate pin of an old node; to use one with `--node` or "
            f"the Python client on this node, replace the part after its last underscore with {pin}"
        )
    if domains := listed(state.domains.records):
        warnings.append(f"point the DNS records of {domains} to this mesh")
    if suffixes := listed(set(fields["domain_suffixes"]) - set(wildcard_suffixes(state))):
        warnings.append(
            f"the old nodes served apps under {suffixes}; start a node with `--domain-suffix` to do so again"
        )
    if fields["had_https"] and not any(record.settings.https_port for record in node_records(state)):
        warnings.append("the old nodes served HTTPS; start a node with `--https` to do so again")
    for key, cure in (
        ("gateways", "start a node with `--public-url` to have one"),
        ("hosted", "run `freecloud nodes add`, and delete the old services once that mesh is gone"),
        ("untrusted", "join them again with `freecloud invite --untrusted`"),
    ):
        if names := listed(fields[key]):
            what = key if key == "gateways" else f"{key} nodes"
            warnings.append(f"the {what} of the old mesh ({names}) are not restored; {cure}")
    if fields["had_schedule"]:
        warnings.append("the backup schedule is not restored; run `freecloud backup schedule set`")
    return warnings


def _postgres(name: str) -> Callable[[RestoreContext, Fields], Awaitable[list[str]]]:
    return lambda context, fields: getattr(import_module("daemon.backup.postgres"), name)(context, fields)


def _all(**properties: str) -> dict[str, Any]:
    """Make the schema of an object that must have all of these fields."""
    return schema(tuple(properties), **properties)


_TEXTS = "string[]"
_SITE = dict.fromkeys(("app", "provider", "name", "workspace", "site_id", "url", "project"), "string")
_NODES = dict.fromkeys(("hosted", "untrusted", "gateways", "domain_suffixes"), _TEXTS)
_SERVER = dict.fromkeys(("name", "url", "id"), "string")
_DATABASE = _all(name="string", app="string", extensions=_TEXTS, settings="object")

STEPS: dict[str, tuple[Callable[[RestoreContext, Fields], Awaitable[list[str]]], dict[str, Any]]] = {
    "vault": (_vault, _all(header="string", first_revision="integer", entries="object[]")),
    "token": (
        _token,
        _all(
            id="string", name="string", secret_hash="string", scopes=_TEXTS, created_ms="integer", expires_ms="integer"
        ),
    ),
    "attached_server": (
        _attached_server,
        schema(tuple(_SERVER), **_SERVER, size_bytes="integer", allow_direct="boolean"),
    ),
    "postgres_server": (_postgres("restore_server"), _all(version="string", settings="object")),
    "postgres_database": (_postgres("restore_database"), _DATABASE),
    "postgres_loaded": (_postgres("finish_database"), _DATABASE),
    "secret": (_secret, _all(name="string", value="string", updated_ms="integer")),
    "bucket_settings": (_bucket_settings, _all(bucket="string", settings="string")),
    "package_lock": (_package_lock, _all(lock="string")),
    "release": (releases.restore_release, _all(app="object", release="object")),
    "domain": (_domain, _all(name="string", app="string", by_command="boolean")),
    "site": (_site, _all(**_SITE)),
    "remote": (
        _remote,
        _all(name="string", kind="string", settings="object", prefix="string", cap_bytes="integer", added_ms="integer"),
    ),
    "old_nodes": (_old_nodes, _all(**_NODES, had_https="boolean", had_schedule="boolean", api_tokens="integer")),
}
