"""Reads the remarks in the reports of an app's containers: completion, and a health command that is not used."""

from __future__ import annotations

from daemon.deploys.components import AppComponents
from gossip.record import ReplicaRemark
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import Manifest


def remarks_of(services: AppComponents, app: str) -> set[ReplicaRemark]:
    """Return the remarks of the replicas of the app's current release."""
    state = services.ledger.state
    release = state.apps[app].current if app in state.apps else 0
    placed = {each.index for each in state.assignments.values() if (each.app, each.release) == (app, release)}
    records = (view.record for view in services.views.view().values() if view.record is not None)
    return {
        each.remark
        for record in records
        for each in record.replicas
        if each.assignment_index in placed and each.app == app
    }


def has_completed(services: AppComponents, manifest: Manifest) -> bool:
    """Return whether an app is done: it only has a release command, or all its replicas have exited with 0."""
    is_job = manifest.replicas == 0 and bool(manifest.release_command)
    return is_job or remarks_of(services, manifest.name) == {ReplicaRemark.COMPLETED}


def health_warnings(services: AppComponents, app: str, container: Container) -> list[str]:
    if not container.health_command or ReplicaRemark.UNCHECKED not in remarks_of(services, app):
        return []
    return [
        f"the health command cannot be executed, so the app is checked as if it had none; `freecloud apps logs {app}` "
        f"names the program, and `health.command` in {container.settings_file} replaces the command"
    ]
