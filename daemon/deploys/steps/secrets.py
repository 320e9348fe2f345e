"""Checks which of its own secrets an app can get, and opens their store."""

from __future__ import annotations

import re

from daemon.deploys.components import AppComponents
from daemon.secrets.app_secrets import AppSecrets, Variables
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import UsageError
from scheduler.manifest.manifest import BUCKET_VARIABLES, Manifest

RESERVED = re.compile(r"PORT|SECRETS_DIR|FREECLOUD_.*|PATH|HOME|TMPDIR|VIRTUAL_ENV")
"""Set by the node. A developer's own PATH or HOME would keep the replica from starting."""
LOCAL_URL = re.compile(r"[\w+]+://(?:[^/]*@)?(?:localhost|127\.0\.0\.1|\[::1\])(?:[:/]|$)")


def secret_conflicts(app: str, variables: Variables, manifest: Manifest | None) -> list[str]:
    """Describe the variables that both the app's own secrets and its manifest set."""
    if manifest is None:
        return [f"app {app} is not deployed yet"]
    found = [f"the secret {name} overrides `env` in the manifest" for name, _ in manifest.env if name in variables]
    for name, variable in sorted(variables.items()):
        if why := why_unusable(name, variable.value, manifest):
            found.append(f"the app's own secret {name} is not used, because {why}")
    return found


def check_may_have_secrets(app: str, manifest: Manifest | None) -> None:
    """Raise UsageError unless the app's manifest allows secrets of the app's own."""
    if manifest is not None and manifest.name != app:
        raise UsageError(f"the manifest describes app {manifest.name}, not {app}")
    if manifest is not None and manifest.untrusted:
        raise UsageError("an app that can run on untrusted nodes cannot use secrets", hint="remove `untrusted: true`")


def why_unusable(name: str, value: str, manifest: Manifest | None) -> str:
    """Return why an app would not get this secret of its own, or an empty string."""
    if RESERVED.fullmatch(name):
        return "freecloud sets it"
    if manifest is not None and name in manifest.secrets:
        return "the manifest lists the mesh-wide secret of that name"
    if name == "DATABASE_URL" and manifest is not None and manifest.database_app:
        return "the app's `database` setting sets it"
    if name in BUCKET_VARIABLES and manifest is not None and manifest.bucket:
        return "`bucket` in the manifest sets it"
    if name == "DATABASE_URL" and LOCAL_URL.match(value):
        return "it points to localhost, which an app cannot reach"
    return ""


def app_secrets_of(services: AppComponents) -> AppSecrets:
    return AppSecrets(services.ledger, SealedSecrets(services.ledger, services.keys))
