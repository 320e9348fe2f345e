"""Reads and changes the list of a group's checkpoints, and provides the group's lock.

The objects of a checkpoint are GROUP/ID in the bucket `_checkpoints`. They are deleted when the list stops naming
them. `upkeep` finds those that a crash has left.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from dataclasses import replace

from daemon.apps.projects import CHECKPOINTS_PREFIX, RESTORE_PREFIX, UNCONFIRMED_PREFIX
from daemon.apps.projects.checkpoints import Checkpoint, appended, decode, encode, without_apps, without_draft
from daemon.apps.projects.lock import ProjectLock
from daemon.apps.projects.ownership import all_groups, group_name, outermost_groups
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import SystemObjects
from daemon.deploys.components import AppComponents
from daemon.secrets.records import change_secret, delete_secret, read_secret
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import FreecloudError, MissingError

logger = logging.getLogger(__name__)

BUCKET = "_checkpoints"


def objects_of(services: AppComponents, group: str) -> SystemObjects:
    return SystemObjects(services.files, BUCKET, f"{group}/" if group else "", "the checkpoints")


def read_checkpoints(services: AppComponents, group: str) -> list[Checkpoint]:
    return without_draft(decode(read_secret(services.ledger, services.keys, CHECKPOINTS_PREFIX + group)))


def group_of(services: AppComponents, name: str) -> str:
    """Return the group whose checkpoints hold an app or a project, which may have been removed."""
    state = services.ledger.state
    if name in state.apps:
        own = group_name(services.scheduler.manifest_of(name))
        return next((group for group, apps in outermost_groups(state).items() if name in apps), own)
    if name in all_groups(state) or CHECKPOINTS_PREFIX + name in state.secrets:
        return name
    for group, history in services.checkpoints.all().items():
        if any(name in each.apps and not each.original for each in history):
            return group
    hint = "see `freecloud apps list` and `freecloud apps removed`, or restore it from a backup with --from"
    raise MissingError(f"no app or project {name[:60]!r} found", hint=hint)


async def change_history(
    services: AppComponents, group: str, change: Callable[[list[Checkpoint]], list[Checkpoint]]
) -> list[Checkpoint]:
    """Rewrite a group's checkpoints, and delete the objects that they stop naming."""
    name, before, after = CHECKPOINTS_PREFIX + group, list[Checkpoint](), list[Checkpoint]()

    def rewrite(record: bytes | None) -> bytes | None:
        nonlocal before, after
        before = decode(record)
        after = change(list(before))
        return encode(after) if after and after != before else None

    await change_secret(services.ledger, services.keys, name, rewrite, deadline=change_deadline(services))
    if before and not after:
        await delete_secret(services.ledger, name, deadline=change_deadline(services))
    try:
        for object_id in named_objects(before) - named_objects(after):
            await objects_of(services, group).delete(object_id)
        for upload in _uploads(before) - _uploads(after):
            await services.volumes.delete_upload(upload)
    except FreecloudError as error:
        logger.info("the leader will delete the unused objects of the checkpoints of %s: %s", group, error)
    return after


def _uploads(history: Collection[Checkpoint]) -> set[str]:
    return {upload for each in history for upload in each.uploads}


def named_objects(history: Collection[Checkpoint]) -> set[str]:
    return {object_id for each in history for object_id in each.objects}


async def store_checkpoint(services: AppComponents, group: str, checkpoint: Checkpoint, keep: int = 0) -> Checkpoint:
    """Add a checkpoint without dropping number `keep`, and return it with its number."""
    return (await change_history(services, group, lambda history: appended(history, checkpoint, keep)))[-1]


async def change_checkpoint(
    services: AppComponents, group: str, number: int, change: Callable[[Checkpoint], Checkpoint]
) -> None:
    await change_history(services, group, lambda history: [change(c) if c.number == number else c for c in history])


async def mark_success(services: AppComponents, group: str, number: int) -> None:
    """Record that the change which followed a checkpoint has succeeded."""
    await change_checkpoint(services, group, number, lambda checkpoint: replace(checkpoint, has_succeeded=True))


async def forget_apps(services: AppComponents, apps: Collection[str]) -> None:
    """Take purged apps out of all checkpoints."""
    for group, history in services.checkpoints.all().items():
        has_app = any(app in each.apps for each in history for app in apps)
        if has_app and not await change_history(services, group, lambda present: without_apps(present, apps)):
            for name in {RESTORE_PREFIX + group, UNCONFIRMED_PREFIX + group} & services.ledger.state.secrets.keys():
                await delete_secret(services.ledger, name, deadline=change_deadline(services))


def rollback_command(project: str, number: int) -> str:
    return f"freecloud projects rollback {project} --to {number}"


def lock_of(services: AppComponents, group: str) -> ProjectLock:
    return ProjectLock(services.ledger, SealedSecrets(services.ledger, services.keys), group, services.identity.node_id)
