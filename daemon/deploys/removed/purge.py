"""Deletes the data of a removed app or project, and then its secrets and settings. A failed purge can be repeated."""

from __future__ import annotations

from collections.abc import Collection

import trio

from consensus.ledger.features.volume_records import DiscardLeftovers, DiscardStores, for_volumes
from daemon.apps.projects.members import all_projects
from daemon.apps.volumes.requests import plan_removal
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import forget_apps
from daemon.deploys.checkpoints.views import restorable_documents
from daemon.deploys.components import AppComponents
from daemon.deploys.removal import remove_app
from daemon.deploys.removed.holdings import KEPT_STORE, Holding, Inventory
from daemon.deploys.removed.inventory import take_inventory, wait_until_ended
from daemon.deploys.removed.records import delete_removed, recorded_names
from daemon.deploys.removed.views import kept_document
from daemon.documents.removed_apps import AppsPurged
from daemon.secrets.app_secrets import remove_app_secrets
from mesh.errors import ConflictError, MissingError, RefusedError, UnavailableError
from mesh.rpc.failures import sole_error
from storage.index.index_entries import DeleteVersion, Version
from storage.objects.old_copies import OldCopyRemoval, find_bucket
from storage.objects.versions import Versions

IN_USE_S = 120.0
"""The longest wait for the end of a replica or a job that uses a volume."""

DROP_S = 120.0
DELETIONS_AT_ONCE = 64


async def purge(services: AppComponents, name: str, *, dry_run: bool) -> AppsPurged:
    """Delete all that a removed app holds, or all apps of a removed project, except what another app uses.

    Raises:
        MissingError: No removed app or project has this name.
        ConflictError: It is deployed.
    """
    await services.ledger.read_barrier(deadline=change_deadline(services))
    inventory = await take_inventory(services)
    group = _group(services, inventory, name)
    if not dry_run:
        for app in group:
            if app in inventory.records:
                await wait_until_ended(services, inventory.records[app])
        await services.ledger.read_barrier(deadline=change_deadline(services))
        inventory = await take_inventory(services)  # a node may have recorded a volume meanwhile
    documents = [kept_document(inventory, app, group) for app in group]
    if not dry_run:
        await _delete_group(services, inventory, group)
        services.events.add("app.purged", f"deleted the data, secrets and settings of {', '.join(group)}")
    return {"name": name, "done": not dry_run, "apps": documents}


def _group(services: AppComponents, inventory: Inventory, name: str) -> list[str]:
    state = services.ledger.state
    _require_removed(services, name)
    group = {name} if name in (*inventory.removed_apps(), *recorded_names(state)) else set()
    if name not in all_projects(state):
        group |= set(inventory.removed_members(name))
    for each in restorable_documents(services):
        if name in each["apps"] or (name == each["name"] and name not in all_projects(state)):
            group |= set(each["apps"]) if name == each["name"] else {name}
    if not group:
        raise MissingError(f"no removed app or project {name!r} has data", hint="see `freecloud apps removed`")
    return sorted(group)


def _require_removed(services: AppComponents, app: str) -> None:
    if app in services.ledger.state.apps:
        hint = f"first run `freecloud apps remove {app}`"
        raise ConflictError(f"cannot purge {app}", why="the app is deployed", hint=hint, code="app.deployed")


async def _delete_group(services: AppComponents, inventory: Inventory, group: Collection[str]) -> None:
    deleted = set[tuple[str, str]]()
    for app in group:
        for holding in inventory.holdings(app):
            if holding.is_deletable(group) and (holding.kind, holding.name) not in deleted:
                deleted.add((holding.kind, holding.name))
                await services.ledger.read_barrier(deadline=change_deadline(services))
                _require_removed(services, app)
                await delete_holding(services, inventory, app, holding)
    for app in group:
        _require_removed(services, app)
        await remove_app_secrets(services.ledger, app, deadline=change_deadline(services))  # from a failed deploy
        await delete_removed(services, app)
    await forget_apps(services, group)


async def delete_holding(services: AppComponents, inventory: Inventory, app: str, holding: Holding) -> None:
    """Delete one part of the data of an app that does not exist."""
    match holding.kind:
        case "volume":
            await _delete_volume(services, app, holding.name.partition("/")[2])
        case "set_aside":
            await _delete_set_aside(services, app, holding.name.partition("/")[2])
        case "postgres":
            from daemon.postgres.databases import drop_database

            await drop_database(services.postgres.node, services.instances, holding.name)
        case "tables":
            await services.app_databases.drop_tables(app, inventory.tables[app].outside, deadline=deadline_in(DROP_S))
        case "bucket":
            await _delete_bucket(services, app, holding.name)
        case "server":
            await _delete_server(services, holding.name)
        case _:
            raise AssertionError(f"{holding} does not belong to {app}")


async def _delete_volume(services: AppComponents, app: str, name: str) -> None:
    """Delete a volume once the replica that used it has ended."""
    state, until = services.ledger.state, deadline_in(IN_USE_S)
    while app in state.volumes.apps and state.volumes.apps[app].volume(name) is not None:
        _require_removed(services, app)
        if services.is_ending():
            raise UnavailableError("its node is stopping")
        await services.volumes.wait_for_conversion(app)
        seen = services.change_signal.count
        try:
            removal = for_volumes(plan_removal(current_view(services), app, name))
            await services.ledger.propose(removal, deadline=change_deadline(services))
            await services.ledger.read_barrier(deadline=change_deadline(services))
        except RefusedError as error:
            if error.stable_code != "volume.in-use" or trio.current_time() > until:
                raise
            with trio.move_on_after(1.0):
                await services.change_signal.wait_after(seen)


async def _delete_set_aside(services: AppComponents, app: str, name: str) -> None:
    if name.startswith(KEPT_STORE):
        discard = for_volumes(DiscardStores(app, (name.removeprefix(KEPT_STORE),)))
        await services.ledger.propose(discard, deadline=change_deadline(services))
        return
    leftovers = services.ledger.state.volumes.leftovers
    folders = tuple((name, each.folder) for each in leftovers if each.is_kept and (each.app, each.name) == (app, name))
    await services.ledger.propose(for_volumes(DiscardLeftovers(app, folders)), deadline=change_deadline(services))


async def _delete_bucket(services: AppComponents, app: str, bucket: str) -> None:
    files, versions = services.files, Versions(services.files)

    async def delete(version: Version) -> None:
        await files.change(bucket, DeleteVersion(bucket, version.record.key, version.number), change_deadline(services))

    await files.refresh(bucket)
    _require_removed(services, app)
    facts = find_bucket(files, bucket)
    await OldCopyRemoval(files, facts).purge()
    if facts.removed_ms:
        return
    while True:
        await files.refresh(bucket)
        _require_removed(services, app)
        page, _ = versions.page(bucket, prefix="", after="", limit=DELETIONS_AT_ONCE)
        if not page:
            break
        try:
            async with trio.open_nursery() as nursery:
                for version in page:
                    nursery.start_soon(delete, version)
        except BaseExceptionGroup as group:
            raise sole_error(group) from group
    await files.remove_bucket(bucket, deadline=change_deadline(services))


async def _delete_server(services: AppComponents, server: str) -> None:
    if server in services.ledger.state.apps:
        await remove_app(services, server)
    await purge(services, server, dry_run=False)
