"""Gives a removed app's secrets and stored settings to the next app of that name, which also gets its data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.removed import PREFIX
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.removed_apps import KeptApp
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Installed

if TYPE_CHECKING:
    from daemon.deploys.removed.records import RemovedApp
    from scheduler.manifest.drafts import Draft


async def predecessor_of(services: AppComponents, name: str) -> RemovedApp | None:
    """Do what `find_removed` does, without loading its code on the usual path."""
    if not _has_predecessor(services, name):
        return None
    from daemon.deploys.removed.inventory import find_removed

    return await find_removed(services, name)


def _has_predecessor(services: AppComponents, name: str) -> bool:
    return name not in services.ledger.state.apps and PREFIX + name in services.ledger.state.secrets


async def draft_app(
    services: AppComponents, file: AppYaml, unedited: AppYaml | None = None, *, deadline: float | None
) -> Draft:
    """Draft a deploy with the stored settings of the app, or of the removed app whose data it gets."""
    draft = await services.scheduler.draft(file, unedited, deadline=deadline)
    if (record := await predecessor_of(services, draft.manifest.name)) is None:
        return draft
    with _kept_settings(record):
        draft = await services.scheduler.draft(file, unedited, removed=record.release, deadline=None)
    return as_successor(services, draft, record)


async def draft_program(
    services: AppComponents, file: AppYaml, installed: Installed, values: Mapping[str, str], *, deadline: float
) -> Draft:
    """Draft an app from the catalog. It gets the answers and settings of a removed app from the same entry."""
    draft = await services.scheduler.draft_installed(file, installed, values, deadline=deadline)
    record = await predecessor_of(services, draft.manifest.name)
    if record is None or record.entry != installed.entry:
        return draft
    with _kept_settings(record):
        draft = await services.scheduler.draft_installed(
            file, installed, values, removed=record.release, deadline=change_deadline(services)
        )
    return as_successor(services, draft, record)


def as_successor(services: AppComponents, draft: Draft, record: RemovedApp) -> Draft:
    """Turn a draft that is based on a removed app's last release into the first one of a new app."""
    from daemon.deploys.removed.holdings import in_words, keys_in_words

    name = record.name
    notices = [f"{name} was removed earlier, and gets back {in_words(['its data', *keys_in_words(record)])}"]
    if any(each.is_kept and each.app == name for each in services.ledger.state.volumes.leftovers):
        notices.append(f"the files that were set aside stay apart from the app; see `freecloud volumes list {name}`")
    return replace(draft, base=None, removed=record.release, notices=(*notices, *draft.notices))


@contextmanager
def _kept_settings(record: RemovedApp) -> Iterator[None]:
    """Replace the hint for a contradiction, because `apps unset` needs an app."""
    try:
        yield
    except UsageError as error:
        if error.stable_code != "app.settings":
            raise
        hint = (
            f"the settings are those of the removed app {record.name}; set these keys in app.yaml, deploy the project "
            f"as it was, or delete that app's data with `freecloud apps purge {record.name}`"
        )
        raise UsageError(error.what, why=error.why, hint=hint, code=error.stable_code) from error


async def describe_reuse(services: AppComponents, names: Sequence[str]) -> list[KeptApp]:
    """Describe what a deploy of these apps would get back, for its preview."""
    state = services.ledger.state
    known = [
        name
        for name in names
        if PREFIX + name in state.secrets or name in state.volumes.apps or state.postgres.database_of(name)
    ]
    if not (removed := [name for name in known if name not in state.apps]):
        return []
    from daemon.deploys.removed.inventory import take_inventory
    from daemon.deploys.removed.views import kept_document

    inventory = await take_inventory(services)
    return [kept_document(inventory, name, names) for name in removed if inventory.holdings(name)]


async def reclaim_secrets(services: AppComponents, name: str) -> None:
    """Give a new app the secrets that stayed with its data. Call it before anything is created for the app.

    The record stays until the app exists, so that a deploy that fails loses nothing.
    """
    if not _has_predecessor(services, name):
        return
    record = await predecessor_of(services, name)
    if record is None:
        await _forget_unneeded(services, name)
    elif record.secrets:
        await app_secrets_of(services).adopt(name, record.secrets, deadline=change_deadline(services))


async def _forget_unneeded(services: AppComponents, name: str) -> None:
    """Delete the records without data of an app and its project, before the new app's data counts as theirs."""
    from daemon.deploys.removed.inventory import take_inventory
    from daemon.deploys.removed.records import delete_removed

    inventory = await take_inventory(services)
    for app in {name, *inventory.removed_members(inventory.project_of(name))}:
        if app not in services.ledger.state.apps and not inventory.holdings(app):
            await delete_removed(services, app)
