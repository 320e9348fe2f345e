"""The number of replicas that an app has after a deploy."""

from __future__ import annotations

from consensus.ledger.records import App
from scheduler.manifest.manifest import Manifest


def replicas_after(app: App | None, manifest: Manifest) -> int:
    """Return the manifest's number if it names one, and otherwise the number that the app has now."""
    if app is None or manifest.replicas_set:
        return manifest.replicas
    return min(app.replicas, 1) if manifest.exclusive else app.replicas


def replicas_at_first(app: App | None, manifest: Manifest) -> int:
    """Return the number that holds until the release command has succeeded, so that its failure changes nothing."""
    return app.replicas if app is not None and manifest.release_command else replicas_after(app, manifest)


def scale_notice(app: App | None, manifest: Manifest) -> str:
    """Describe a change of the number, or a number that stays at zero; return "" if there is nothing to report."""
    if app is None:
        return ""
    replicas = replicas_after(app, manifest)
    if replicas != app.replicas:
        because = "app.yaml sets `replicas`" if manifest.replicas_set else "the app is exclusive"
        when = " once the release command succeeds" if manifest.release_command else ""
        return f"scaling from {app.replicas} to {replicas} replica{'s' * (replicas != 1)}{when}, because {because}"
    if replicas == 0 and not manifest.replicas_set:
        return f"the app stays at 0 replicas; start it with `freecloud apps scale {app.name} --replicas 1`"
    return ""
