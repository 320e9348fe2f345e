"""Names the cluster state records that hold an app's own secrets, and determines which of them a release gets.

`deploy --env-file` and `secrets set --app` store these secrets.

All secrets of one app share one record named `env:APP`. A release lists that name among its secrets, and the node
replaces it with the variables in the record when it starts a replica.

The values of a deploy go into a numbered batch, `env:APP:NUMBER`, which also repeats all values that are still pending.
A new release lists the newest batch after `env:APP`, so no earlier release gets them. Once that release is stable, the
batch is merged into `env:APP` and deleted. A listed batch that does not exist therefore counts as empty.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from dataclasses import replace

from scheduler.manifest.manifest import Manifest

APP_SECRETS = "env:"
"""Prefix of the record's name. The colon keeps it apart from every secret that a user can name."""

EMPTY_BATCH = b"{}"


def batch_name(app: str, number: int) -> str:
    return f"{APP_SECRETS}{app}:{number}"


def is_batch(name: str) -> bool:
    return name.startswith(APP_SECRETS) and name.count(":") == 2


def batch_numbers(app: str, names: Iterable[str]) -> list[int]:
    """Return the numbers of an app's batches among these names of secrets, oldest first."""
    prefix = f"{APP_SECRETS}{app}:"
    endings = (name.removeprefix(prefix) for name in names if name.startswith(prefix))
    return sorted(int(ending) for ending in endings if ending.isdecimal())


def with_app_secrets(manifest: Manifest, stored: Container[str]) -> Manifest:
    """Add the app's own secrets to a manifest, if their record is among the `stored` names.

    A process also gets those of its main app. They come first, so that its own take priority.
    """
    if manifest.untrusted:
        return manifest
    name, shared, names = APP_SECRETS + manifest.name, APP_SECRETS + manifest.main_app, manifest.secrets
    if name in stored and name not in names:
        names = (*names, name)
    if manifest.main_app and shared in stored and shared not in names:
        names = (shared, *names)
    return manifest if names is manifest.secrets else replace(manifest, secrets=names)


def with_pending_secrets(manifest: Manifest, stored: Collection[str]) -> Manifest:
    """Add the app's own secrets and their newest batch to the manifest of a new release."""
    manifest, numbers = with_app_secrets(manifest, stored), batch_numbers(manifest.name, stored)
    if not numbers or APP_SECRETS + manifest.name not in manifest.secrets:
        return manifest
    return replace(manifest, secrets=(*manifest.secrets, batch_name(manifest.name, numbers[-1])))
