"""Removes an app, and describes what that deletes and keeps."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from consensus.ledger.ledger_entries import Entry, RemoveSecret, RevokeApiToken
from consensus.ledger.records import ApiToken
from daemon.accounts import store as accounts
from daemon.apps.domains.ownership import custom_domains
from daemon.apps.git.service import FOLLOW
from daemon.apps.projects import CHECKPOINTS_PREFIX, RECORD_PREFIX
from daemon.apps.projects.checkpoints import LEVEL as CHECKPOINTS_LEVEL
from daemon.apps.projects.members import all_projects
from daemon.apps.projects.processes import process_apps
from daemon.audit import entries as audit
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.written_data import KEEPING_LEVEL, check_replicas_may_end
from daemon.deploys.stopping import EXIT_WAIT_S, wait_for_exit
from daemon.deploys.views.apps import app_document
from daemon.deploys.views.sites import site_documents
from daemon.documents.apps import AppRemoved, RemovalEffects
from daemon.secrets.app_secrets import AppSecrets, remove_app_secrets
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql.replica_secrets import role_of
from daemon.web.auth import apps_in
from mesh.errors import DamagedError, FreecloudError, MissingError, RefusedError
from mesh.levels import GATE
from scheduler.manifest.manifest import DATABASE, bucket_secret, decode_manifest
from scheduler.manifest.servers import SERVERS
from scheduler.shared_databases import check_removable, databases_in_use


async def remove_app(services: AppComponents, name: str, *, can_undo: bool = False) -> AppRemoved:
    """Remove an app with its processes, and revoke its credentials. Its secrets and settings stay with its data."""
    (removed,) = await prepare_removals(services, [name], can_undo=can_undo)
    deadline = change_deadline(services)
    await _end_automatic_deploys(services, name, deadline)
    for process in process_apps(services.ledger.state, name):
        await remove_app(services, process)
        deadline = change_deadline(services)
        await services.ledger.read_barrier(deadline=deadline)
    await _keep_record(services, name)
    await _keep_last_writes(services, name)
    deadline = change_deadline(services)
    await _forget_project(services, name, deadline)
    await services.scheduler.remove(name, deadline=deadline)
    try:
        if any(secret.startswith(bucket_secret(name, "")) for secret in services.ledger.state.secrets):
            from daemon.files.s3.apps import revoke_app_keys

            await revoke_app_keys(services, name, deadline=deadline)
    finally:
        try:
            await services.app_databases.close(name, deadline=deadline)
        finally:
            await remove_app_secrets(services.ledger, name, deadline=deadline)
    await _withdraw_from_users(services, name)  # from a user who was added while it stopped
    removed["done"] = True
    return removed


async def prepare_removals(
    services: AppComponents, names: Sequence[str], *, can_undo: bool = False
) -> list[AppRemoved]:
    """Give volumes to the data that these apps have written elsewhere, and then describe their removal.

    Args:
        can_undo: Take a checkpoint from which a restore can bring the apps back.
    """
    await services.ledger.read_barrier(deadline=change_deadline(services))
    previews = [describe_removal(services, name, along_with=names) for name in names]  # a refusal changes nothing
    for preview in previews:
        for app in (preview["name"], *preview["effects"].get("processes", ())):
            await check_replicas_may_end(services, app)
            await services.volumes.written.keep_if_possible(app)
    await services.ledger.read_barrier(deadline=change_deadline(services))
    previews = await describe_removals(services, names)
    if can_undo:
        from daemon.deploys.checkpoints.triggers import save_before_removal

        apps = [app for each in previews for app in (each["name"], *each["effects"].get("processes", ()))]
        if warnings := await save_before_removal(services, apps):
            previews[0]["warnings"] = [*previews[0].get("warnings", ()), *warnings]
    return previews


async def _keep_record(services: AppComponents, name: str) -> None:
    """Store the app's last release and its secrets, also if it has no data yet: its node may still find some."""
    from daemon.deploys.removed.inventory import take_inventory
    from daemon.deploys.removed.records import record_of_running, write_removed

    if name not in services.ledger.state.apps:  # another client is removing it too
        return
    record = record_of_running(services, name)
    try:
        await write_removed(services, record)
    except RefusedError as error:
        if error.stable_code != "limit.secrets":
            raise
        if (await take_inventory(services, [record])).holdings(name):
            what = f"cannot keep the secrets and settings of {name} with its data"
            hint = "delete a secret, or the data of an app that `freecloud apps removed` lists, and try again"
            raise RefusedError(what, why=error.what, hint=hint, code=error.stable_code) from error


async def _keep_last_writes(services: AppComponents, name: str) -> None:
    """Stop a process app with volumes, because the end of its replica can add one only while the app exists."""
    from daemon.deploys.removed.records import record_of_running, write_removed

    if not services.volumes.written.replicas_of(name):
        return
    manifest = services.scheduler.manifest_of(name)
    if not manifest.volume_app or manifest.installation is not None or not GATE.allows(KEEPING_LEVEL):
        return
    before = record_of_running(services, name)
    await services.scheduler.switch(name, stop=True, deadline=change_deadline(services))
    await wait_for_exit(services, name, EXIT_WAIT_S)
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if services.scheduler.manifest_of(name) != manifest:
        await write_removed(services, replace(record_of_running(services, name), nodes=before.nodes))


async def _end_automatic_deploys(services: AppComponents, name: str, deadline: float) -> None:
    """Revoke an app's tokens and users and stop following its branch, so that none reaches a later app of that name."""
    await _withdraw_from_users(services, name)
    state = services.ledger.state
    entries: list[Entry] = [RevokeApiToken(each.token_id) for each in _tokens_for(services, name)]
    entries += [RemoveSecret(FOLLOW + name)] * (FOLLOW + name in state.secrets)
    for entry in entries:
        with suppress(MissingError):  # removed meanwhile
            await services.ledger.propose(entry, deadline=deadline)


async def _withdraw_from_users(services: AppComponents, name: str) -> None:
    """Take an app from its users, and record in the audit log each one who is removed for having no other."""
    for user in await accounts.withdraw_app(services, name):
        who, action = f"the removal of the app {name}", "DELETE /v1/users/{name}"
        entry = audit.Entry(wall_ms(), audit.ADMINS, "change", who, "", "", "", action, "Remove a user", user)
        entry.end("ok")
        services.audit.finish(entry)


def _tokens_for(services: AppComponents, name: str) -> list[ApiToken]:
    """List the tokens for this app alone. Those for several apps lose it in the entry that removes it."""
    return [each for each in services.ledger.state.tokens.values() if apps_in(each.scopes) == (name,)]


async def _forget_project(services: AppComponents, name: str, deadline: float) -> None:
    """Delete a project's record along with its last app. Its checkpoints stay only if they can bring it back."""
    state, project = services.ledger.state, services.scheduler.manifest_of(name).project or name
    records = [RECORD_PREFIX + project]
    if not GATE.allows(CHECKPOINTS_LEVEL):
        records.append(CHECKPOINTS_PREFIX + project)
    for record in records:
        if record in state.secrets and all_projects(state).get(project, {}).keys() <= {name}:
            with suppress(MissingError):  # removed meanwhile
                await services.ledger.propose(RemoveSecret(record), deadline=deadline)


async def describe_removals(services: AppComponents, names: Sequence[str]) -> list[AppRemoved]:
    """Return the preview of removing these apps together.

    Raises:
        MissingError: There is no such app.
        RefusedError: Other apps use its database.
    """
    from daemon.deploys.removed.inventory import take_inventory
    from daemon.deploys.removed.records import record_of_running
    from daemon.deploys.removed.views import kept_document

    previews = {name: describe_removal(services, name, along_with=names) for name in names}
    apps = {name: [name, *preview["effects"].get("processes", ())] for name, preview in previews.items()}
    group = {app for each in apps.values() for app in each}
    try:
        inventory = await take_inventory(services, [record_of_running(services, app) for app in group])
    except FreecloudError as error:  # the removal keeps the data and its keys in any case
        for name, preview in previews.items():
            preview["warnings"] = [f"cannot list the data that stays of {name}: {error}"]
        return list(previews.values())
    for name, preview in previews.items():
        if kept := [kept_document(inventory, app, group) for app in apps[name] if inventory.holdings(app)]:
            preview["kept"] = kept
    return list(previews.values())


def describe_removal(services: AppComponents, name: str, *, along_with: Collection[str] = ()) -> AppRemoved:
    """Describe one app's removal, without the list of what stays. The apps in `along_with` are removed too."""
    state, app, keys = services.ledger.state, app_document(services, name), bucket_secret(name, "")
    processes = [each for each in process_apps(state, name) if each not in along_with]
    for each in (name, *processes):
        check_removable(state, each, {*along_with, *processes})
    secrets = AppSecrets(services.ledger, SealedSecrets(services.ledger, services.keys))
    effects: RemovalEffects = {
        "replicas": [replica["id"] for replica in app["placed"]],
        "releases": [release["release"] for release in app["releases"]],
        "secrets": secret_names(secrets, name),
        "domains": sorted(domain for domain, owner in custom_domains(state).items() if owner == name),
        "cron_jobs": [job["name"] for job in app["cron"]],
        "database_role": role_of(name) if DATABASE + name in state.secrets else None,
        "buckets": sorted(record.removeprefix(keys) for record in state.secrets if record.startswith(keys)),
        "volumes": [] if (record := state.volumes.apps.get(name)) is None else [each.name for each in record.volumes],
    }
    if processes:
        effects["processes"] = processes
    servers = {each: SERVERS[key].title for key, each in services.scheduler.manifest_of(name).servers}
    if "main_app" not in app and (servers := {each: servers[each] for each in servers if each in state.apps}):
        effects["servers"] = servers
    if tokens := sorted(each.name for each in _tokens_for(services, name) if not each.is_session):
        effects["tokens"] = tokens
    group = (name, *processes, *along_with)
    if users := {user for app in (name, *processes) for user in accounts.limited_to(services, app, group)}:
        effects["users"] = sorted(users)
    if effects["database_role"] and (engine := services.scheduler.manifest_of(name).engine) in state.postgres.databases:
        effects["postgres_database"] = engine  # such as a restored copy, which has newer data than the app's own
    elif (database := state.postgres.database_of(name)) is not None:
        effects["postgres_database"] = database.name
    elif effects["database_role"] and (named := databases_in_use(state, name) & state.postgres.databases.keys()):
        effects["postgres_database"] = min(named)
    manifests = (decode_manifest(each.manifest) for each in state.releases.values() if each.app == name)
    if direct := [manifest.engine for manifest in manifests if manifest.is_direct]:
        effects["direct_database"] = direct[-1]
    preview: AppRemoved = {"name": name, "done": False, "effects": effects}
    if sites := site_documents(state, name):
        preview["sites"] = sites
    return preview


def secret_names(secrets: AppSecrets, app: str) -> list[str]:
    """Name an app's secrets. Unreadable ones must not prevent its removal, which is the only way to delete them."""
    try:
        return sorted(secrets.read(app))
    except DamagedError, MissingError:
        return ["(cannot be decrypted)"]
