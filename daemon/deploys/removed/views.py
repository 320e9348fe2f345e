"""Describes removed apps for the API."""

from __future__ import annotations

from collections.abc import Collection

from daemon.base.clock import when
from daemon.deploys.removed.holdings import Holding, Inventory
from daemon.documents.removed_apps import KeptApp, KeptData


def listed_documents(inventory: Inventory, name: str | None, *, has_answers: bool) -> list[KeptApp]:
    """Describe the removed apps that hold data: all, or the one with this name and those of this project."""
    documents = []
    for app in inventory.removed_apps():
        project = inventory.project_of(app)
        if name is None or name in (app, project or app):
            group = {app, *inventory.removed_members(project)}
            documents.append(kept_document(inventory, app, group, has_answers=has_answers))
    return documents


def kept_document(inventory: Inventory, name: str, group: Collection[str], *, has_answers: bool = False) -> KeptApp:
    """Describe what stays of an app. The apps in `group` are purged together."""
    document: KeptApp = {
        "name": name,
        "project": None,
        "entry": None,
        "removed_at": None,
        "data": [_data_document(each, group) for each in inventory.holdings(name)],
        "secrets": [],
        "settings": [],
        "answers": {},
    }
    if (record := inventory.records.get(name)) is None:
        return document
    manifest = record.manifest
    document["project"] = manifest.project or None
    document["removed_at"] = when(record.removed_ms)
    document["secrets"] = sorted(record.secrets)
    document["settings"] = record.settings
    document["entry"] = record.entry or None
    if record.entry and has_answers:
        document["answers"] = record.answers
    return document


def _data_document(holding: Holding, group: Collection[str]) -> KeptData:
    return {
        "kind": holding.kind,
        "name": holding.name,
        "text": str(holding),
        "used_by": sorted(holding.users.difference(group)),
        "purged": holding.is_deletable(group),
    }
