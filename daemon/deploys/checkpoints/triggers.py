"""The checkpoints that precede a release, a change of secrets or a removal, and those that a user asks for."""

from __future__ import annotations

from collections.abc import Collection

from daemon.apps.projects import CHECKPOINTS_PREFIX
from daemon.apps.projects.checkpoints import LEVEL, Reason
from daemon.apps.projects.ownership import all_groups, owned_data
from daemon.deploys.checkpoints.data import Say
from daemon.deploys.checkpoints.history import group_of, mark_success
from daemon.deploys.checkpoints.pending import check_not_restoring
from daemon.deploys.checkpoints.saving import Saved, take_checkpoint
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Emit
from mesh.errors import FailedError, FreecloudError, MissingError
from mesh.levels import GATE
from scheduler.manifest.manifest import Manifest


async def save_before_release(services: AppComponents, manifest: Manifest, say: Say) -> Saved | None:
    """Take the checkpoint before the release of one existing app. Return None if it needs none.

    New code and a release command may migrate the data. Any other change of settings saves only the settings.
    """
    state, name = services.ledger.state, manifest.name
    group, is_change = group_of(services, name), manifest.origin.is_change
    members, store = all_groups(state)[group], app_secrets_of(services)
    has_data = bool(owned_data(state, members, members))
    replaces_secrets = not store.active(name).keys().isdisjoint(store.pending(name))
    if not (has_data or replaces_secrets or CHECKPOINTS_PREFIX + group in state.secrets):
        return None
    with_data = not is_change or bool(manifest.release_command)
    present = services.scheduler.manifest_of(name)
    is_service = bool(present.project) and not present.processes  # only a whole project's deploy counts as its update
    reason: Reason = "settings" if is_change or is_service else "deploy"
    return await take_checkpoint(services, group, reason, say, with_data=with_data)


async def save_before_secrets(services: AppComponents, apps: Collection[str]) -> list[str]:
    """Keep the secrets of these apps before a value is replaced or removed. Return warnings."""
    groups = {group_of(services, app) for app in apps if app in services.ledger.state.apps and GATE.allows(LEVEL)}
    saved = [await take_checkpoint(services, group, "settings", with_data=False) for group in sorted(groups)]
    return [warning for each in saved for warning in each.warnings.values()]


async def save_before_removal(services: AppComponents, apps: Collection[str]) -> list[str]:
    """Keep the releases and secrets of apps of one group. Their data stays anyway. Return warnings."""
    if not GATE.allows(LEVEL):
        return []
    check_not_restoring(services, first := min(apps), "remove")
    group = group_of(services, first)
    saved = await take_checkpoint(services, group, "removal", with_data=False)
    warnings = list(saved.warnings.values())
    projects = {name: each.project for name, each in all_groups(services.ledger.state).get(group, {}).items()}
    if saved.checkpoint is not None and all(name in apps for name in projects if projects[name] == group):
        try:  # a later project of this name must not roll back to the updates of this one
            await mark_success(services, group, saved.checkpoint.number)
        except FreecloudError as error:
            warnings.append(f"the checkpoints do not record the removal: {error}")
    return [f"`freecloud apps restore` may be unable to undo this: {warning}" for warning in warnings]


def accept_checkpoint(services: AppComponents, group: str) -> Work[ProjectLine]:
    GATE.require(LEVEL)
    if not (members := all_groups(services.ledger.state).get(group)):
        raise MissingError(f"cannot take a checkpoint of {group}", why="it has been removed")
    check_not_restoring(services, min(members), "take a checkpoint of")

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, group, emit)
        saved = await take_checkpoint(services, group, "manual", report.say)
        if saved.checkpoint is None:
            why = "; ".join(saved.warnings.values()) or "it has never run"
            raise FailedError(f"cannot take a checkpoint of {group}", why=why)
        for name, warning in saved.warnings.items():
            report.warn(name, warning)
        text = f"checkpoint {saved.checkpoint.number} is {'incomplete' if saved.warnings else 'complete'}"
        line = report.last_line(text, [], is_healthy=not saved.warnings)
        line["checkpoint"] = saved.checkpoint.number
        line["rollback"] = f"freecloud apps restore {group} --to {saved.checkpoint.number}"
        await emit(line)

    return Work("deploy.checkpoint", f"the checkpoint of {group}", run, keeps_releases=False)
