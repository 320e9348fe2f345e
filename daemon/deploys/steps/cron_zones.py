"""Finds the `TZ` variable that a release will get, and gives its cron jobs that time zone."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from daemon.deploys.components import AppComponents
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.secrets.sealed_secrets import SealedSecrets
from scheduler.manifest.cron_zones import with_cron_zones, zone_notices
from scheduler.manifest.manifest import Manifest, decode_manifest

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft

TZ = "TZ"


async def with_app_zone(services: AppComponents, draft: Draft) -> Draft:
    """Set the zones of a draft's cron jobs, and name them unless a change of settings leaves the jobs as they are."""
    if not draft.manifest.cron or (variable := await _variable(services, draft.manifest)) is None:
        return draft
    release = draft.base or draft.removed
    before = None if release is None else decode_manifest(release.manifest)
    manifest = with_cron_zones(draft.manifest, before, variable)
    if before is not None and manifest.origin.is_change and manifest.cron == before.cron:
        return replace(draft, manifest=manifest)
    return replace(draft, manifest=manifest, notices=(*draft.notices, *zone_notices(manifest, variable)))


async def _variable(services: AppComponents, manifest: Manifest) -> str | None:
    """Return the value of TZ that a replica gets, or None if it depends on an image that is not prepared yet."""
    if TZ in manifest.secrets:
        return SealedSecrets(services.ledger, services.keys).plain_or_empty(TZ).decode()
    if not manifest.untrusted:
        for app in filter(None, (manifest.name, manifest.main_app)):
            if (secret := app_secrets_of(services).read(app).get(TZ)) is not None:
                return secret.value
    if TZ in (env := dict(manifest.env)) or manifest.container is None:
        return env.get(TZ, "")
    if not manifest.container.images:
        return None
    config = await services.images.store.config(manifest.container.images[0].digest)
    return dict(config.environment).get(TZ, "")
