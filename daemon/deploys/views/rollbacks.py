"""Describes what a rollback does not take back: the settings that stay in force, and the secrets that differ."""

from __future__ import annotations

from collections.abc import Container

from consensus.ledger.records import Release
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.secrets import app_secrets_of
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.masking import masked_setting
from scheduler.manifest.settings import settings_of
from scheduler.planning.rollbacks import Return


def kept_warnings(planned: Return) -> list[str]:
    app, values, warnings = planned.release.app, settings_of(planned.manifest), []
    for key in planned.kept:
        state = f"stays in force as {masked_setting(key, values[key])}" if key in values else "stays unset"
        warnings.append(f"{key} {state}; `freecloud apps set {app}` changes it")
    return warnings


def earlier_secrets(services: AppComponents, release: Release) -> dict[str, str | None]:
    """Return the values that a release last ran with, where the app's own secrets differ now.

    A secret that was generated since is left out, because it may be the key to data that stays.
    """
    if decode_manifest(release.manifest).untrusted:
        return {}
    current = services.scheduler.manifest_of(release.app)
    earlier = app_secrets_of(services).earlier(release)
    return {
        name: value for name, value in earlier.items() if value is not None or name not in current.generated_secrets
    }


def secret_warnings(services: AppComponents, planned: Return, *, restored: Container[str]) -> list[str]:
    """Name the secrets that keep a value which the release has not run with, apart from those in `restored`."""
    release, stored, warnings = planned.release, services.ledger.state.secrets, []
    if names := sorted(name for name in earlier_secrets(services, release) if name not in restored):
        command = f"freecloud apps rollback {release.app} --to {release.number} --restore-secrets"
        warnings.append(
            f"these secrets differ from when release {release.number} last ran, and keep their present values: "
            f"{', '.join(names)}; `{command}` restores them"
        )
    named = [name for name in planned.manifest.secrets if ":" not in name and name in stored]
    if shared := [name for name in named if stored[name].updated_ms > release.created_ms]:
        warnings.append(
            f"these secrets of the mesh were set after release {release.number} was made, and no rollback restores "
            f"them: {', '.join(shared)}"
        )
    return warnings
