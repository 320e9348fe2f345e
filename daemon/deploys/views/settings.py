"""Describes an app's settings, their changes and its releases.

Only a caller who may deploy sees variables' values, and nobody sees those that look secret.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release, ReleaseState
from daemon.base.clock import when
from daemon.deploys.views.apps import commit_details, container_document
from daemon.documents.apps import ReleaseDetails, ReleaseMark, Setting, SettingChange
from daemon.web.auth import Principal
from scheduler.manifest.manifest import DETECTED, Autoscaling, Manifest, Origin
from scheduler.manifest.masking import HIDDEN, masked_setting
from scheduler.manifest.privacy import stated_manifest
from scheduler.manifest.settings import VARIABLE, Change, changes_between, settings_of


def setting_documents(state: LedgerState, name: str, principal: Principal) -> list[Setting]:
    """List the settings of the current release."""
    release = state.releases[name, state.apps[name].current]
    manifest = stated_manifest(release)
    defaults = settings_of(Manifest(name, "", autoscale=Autoscaling(min=1, max=0)))  # `max` has no default
    stored = {key for key, value in manifest.stored if value is not None}
    is_detected = DETECTED.search(release.manifest_text)
    settings: list[Setting] = []
    for key, value in settings_of(manifest).items():
        setting: Setting = {"key": key, "value": _shown(key, value, principal), "origin": "manifest"}
        if key in stored:
            setting["origin"] = "stored"
        elif value == defaults.get(key):
            setting["origin"] = "default"
        elif is_detected:
            setting["origin"] = "detected"
        settings.append(setting)
    return settings


def removed_settings(state: LedgerState, name: str) -> list[str]:
    """List the keys that the stored settings of the current release remove or leave empty."""
    manifest = stated_manifest(state.releases[name, state.apps[name].current])
    present = settings_of(manifest)
    return [key for key, value in manifest.stored if value is None or key not in present]


def change_documents(
    state: LedgerState, base: Release | None, manifest: Manifest, principal: Principal
) -> list[SettingChange]:
    """List the settings that a new release changes. The first release of an app changes none."""
    if base is None:
        return []
    replicas = state.apps[base.app].replicas if base.app in state.apps else None
    return _documents(changes_between(stated_manifest(base), manifest, replicas), principal)


def rollback_changes(current: Release, target: Manifest, principal: Principal) -> list[SettingChange]:
    """List the settings that a rollback changes. It keeps the number of replicas."""
    return _documents(changes_between(stated_manifest(current), replace(target, replicas_set=False), None), principal)


def release_documents(state: LedgerState, name: str, principal: Principal) -> list[ReleaseDetails]:
    """List an app's releases, newest first."""
    numbers = sorted((number for app, number in state.releases if app == name), reverse=True)
    return [_release_document(state, state.releases[name, number], principal) for number in numbers]


def _release_document(state: LedgerState, release: Release, principal: Principal) -> ReleaseDetails:
    manifest = stated_manifest(release)
    origin = manifest.origin
    replaces = origin.replaces or release.number - 1  # an older version did not record it
    base, changes = state.releases.get((release.app, replaces)), None
    if base is not None:
        changes = changes_between(stated_manifest(base), manifest, origin.replicas_before)
    document: ReleaseDetails = {
        "release": release.number,
        "bundle": release.bundle,
        "created_at": when(release.created_ms),
        "current": release.number == state.apps[release.app].current,
        "made_by": "set" if origin.is_change else "deploy",
        "commit": origin.commit or None,
        "dirty": origin.is_dirty,
        "replaces": replaces or None,
        "source_changed": None if base is None else base.bundle != release.bundle,
        "changes": None if changes is None else _documents(changes, principal),
    }
    if mark := _mark(state.apps[release.app], release.number, origin):
        document["mark"] = mark
    if origin.deployed_by:
        document["deployed_by"] = origin.deployed_by
    if details := commit_details(manifest):
        document["commit_details"] = details
    if manifest.container is not None:
        document["container"] = container_document(manifest.container)
    return document


def _mark(app: App, number: int, origin: Origin) -> ReleaseMark | None:
    """Say how a release has fared. After a rollback, the app's fallback is the release that its owner has rejected."""
    if number == app.current:
        return "failed" if app.state is ReleaseState.FAILED and number != app.previous_stable else None
    if origin.has_failed:
        return "failed"
    if number > app.current:
        return "rolled-back"
    return "last-working" if number == app.previous_stable else None


def _documents(changes: list[Change], principal: Principal) -> list[SettingChange]:
    documents = []
    for change in changes:
        document: SettingChange = {
            "key": change.key,
            "action": "added" if change.old is None else "removed" if change.new is None else "changed",
            "old": _shown(change.key, change.old, principal),
            "new": _shown(change.key, change.new, principal),
            "text": str(change),
        }
        if _is_hidden(change.key, principal):
            document["text"] = f"{change.key}: {document['action']}"
        documents.append(document)
    return documents


def _shown(key: str, value: str | None, principal: Principal) -> str | None:
    if value is None or _is_hidden(key, principal) or (masked := masked_setting(key, value)) == HIDDEN:
        return None
    return masked


def _is_hidden(key: str, principal: Principal) -> bool:
    return key.startswith(VARIABLE) and "deploy" not in principal.scopes
