"""The link between a release and its app's own secrets, which `deploy --env-file` and `secrets set --app` store.

All secrets of one app share one ledger record named `env:APP`. A release lists that name among its secrets, and the
node replaces it with the variables in the record when it starts a replica.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace

from scheduler.manifest.manifest import Manifest

APP_SECRETS = "env:"
"""Prefix of the record's name. The colon keeps it apart from every secret that a user can name."""


def with_app_secrets(manifest: Manifest, stored: Container[str]) -> Manifest:
    """Add the app's own secrets to a manifest, if their record is among the `stored` names."""
    name = APP_SECRETS + manifest.name
    if name not in stored or name in manifest.secrets or manifest.untrusted:
        return manifest
    return replace(manifest, secrets=(*manifest.secrets, name))
