"""Finds the apps that cannot run on this node after a takeover, and waits for the others."""

from __future__ import annotations

from collections.abc import Collection

import trio

from consensus.ledger.records import Member, ReleaseState
from daemon.api.replacement.copies import apps_without_source
from daemon.api.services import Services
from daemon.api.takeover.files import system_objects
from daemon.apps.images import BUCKET
from daemon.apps.images.blobs import CONTENTS
from daemon.apps.images.store import ImageStore
from daemon.apps.projects.members import current_manifests
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.deploys.views.apps import app_summary
from scheduler.manifest.container_spec import Container

START_S = 120.0


async def find_obstacles(services: Services, lost: Member) -> dict[str, str]:
    """Return, by app, why it cannot start on this node and what to do."""
    manifests = current_manifests(services.ledger.state)
    found = dict.fromkeys(await apps_without_source(services), "this node lacks its source; deploy it again")
    containers = {app: each.container for app, each in manifests.items() if each.container is not None}
    if containers and not services.files.indexes.unavailable():
        blobs = {path: is_here async for path, _, is_here in system_objects(services, BUCKET, CONTENTS)}
        for app, container in containers.items():
            if not await _has_image(services, container, blobs):
                found[app] = "this node lacks its image; deploy it again"
    for app, manifest in manifests.items():
        if manifest.node == lost.name:
            found[app] = f"it runs only on {lost.name}"
    return dict(sorted(found.items()))


async def _has_image(services: Services, container: Container, blobs: dict[str, bool]) -> bool:
    """Check that all of an app's image is here. `blobs` says for each stored blob whether its chunks are."""
    record = observed(services, services.identity.node_id).record
    image = container.image_for(record.architecture) if record is not None and record.architecture else None
    if image is None:
        return True  # the scheduler explains why the node cannot run it
    store = ImageStore(services.files.as_stored_here(), services.ledger)

    async def is_here(digest: str) -> bool:
        marker = await store.blobs.find(digest)
        return marker is not None and blobs.get(marker.content, False)

    if not await is_here(image.digest):
        return False
    return all([await is_here(blob.digest) for blob in (await store.manifest(image.digest)).blobs])


async def wait_for_apps(services: Services, lost: Member, skipped: Collection[str]) -> list[str]:
    """Wait until each app has a replica that serves. Return those that have none after `START_S`."""

    def is_down(name: str) -> bool:
        app = app_summary(services, name)
        if not app["replicas"] or app.get("stopped") or app["state"] == ReleaseState.FAILED.value:
            return False
        placed = (each for each in services.ledger.state.assignments.values() if each.app == name)
        return app["healthy"] + app["asleep"] == 0 or all(each.node == lost.node_id for each in placed)

    wait, deadline = services.change_signal.reader(), deadline_in(START_S)
    while down := [name for name in sorted(services.ledger.state.apps) if name not in skipped and is_down(name)]:
        if trio.current_time() >= deadline:
            break
        await wait(min(deadline, deadline_in(1.0)))
    return down
