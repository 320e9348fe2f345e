"""Lists and prunes the mesh's images, and transfers their blobs for backups."""

from __future__ import annotations

from contextlib import aclosing

from consensus.ledger.records import Release
from daemon.api.backup.backup import require_local
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.images.blobs import verified
from daemon.apps.images.retention import images_of
from daemon.apps.images.store import not_stored, whole
from daemon.apps.images.sweeper import Survey, Sweeper
from daemon.base.sizes import format_size
from daemon.documents.image_store import ImageBlob, ImageRelease, ImagesPruned, ImageState, StoredImage, StoredImages
from daemon.web.answers import CONTENT, Content, Give
from mesh.errors import MissingError, UsageError
from scheduler.images.manifest import LAYER_BYTES_MAX, MANIFEST_BYTES_MAX, Blob, check_digest
from scheduler.manifest.manifest import decode_manifest


async def list_images(call: Call) -> StoredImages:
    services = call.services
    survey = await _sweeper(services).survey(prune=True)
    images = [_kept(services, survey, digest) for digest in survey.releases]
    states: dict[str, ImageState] = {marker.digest: "deploying" for marker in survey.sweep.claimed}
    for digest, marker in survey.markers.items():
        if marker.architecture and digest not in survey.releases:
            try:
                size_bytes = (await services.images.store.manifest(digest)).size_bytes
            except MissingError:  # it was deleted since the survey
                continue
            images.append(
                {
                    "digest": digest,
                    "architecture": marker.architecture,
                    "size_bytes": size_bytes,
                    "state": states.get(digest, "unused"),
                    "releases": [],
                }
            )
    return {
        "images": images,
        "size_bytes": sum(marker.size_bytes for marker in survey.markers.values()),
        "unused_bytes": sum(marker.size_bytes for marker in survey.sweep.delete),
    }


async def prune_images(call: Call) -> ImagesPruned:
    sweeper = _sweeper(call.services)
    sweep = (await sweeper.survey(prune=True)).sweep
    deleted = await sweeper.apply(sweep)
    if freed_bytes := sum(marker.size_bytes for marker in deleted):
        call.services.events.add("images.deleted", f"pruned {format_size(freed_bytes)} of unused images")
    return {
        "deleted": [marker.digest for marker in deleted if marker.architecture],
        "freed_bytes": freed_bytes,
        "spared": [marker.digest for marker in sweep.claimed if marker.architecture],
    }


async def read_blob(call: Call) -> Content:
    require_local(call)
    store, digest = call.services.images.store, check_digest(call.path("digest"))
    if await store.blobs.find(digest) is None:
        raise not_stored(digest)

    async def read(give: Give) -> None:
        async with aclosing(store.chunks(digest)) as chunks:
            async for chunk in chunks:
                await give(chunk)

    return Content(200, {"Cache-Control": "no-store"}, CONTENT, read)


async def restore_blob(call: Call) -> ImageBlob:
    """Store a layer or a configuration, or a manifest whose other blobs are stored."""
    require_local(call)
    store, size, is_manifest = call.services.images.store, call.query("size_bytes"), call.is_set("manifest")
    bytes_max = MANIFEST_BYTES_MAX if is_manifest else LAYER_BYTES_MAX
    if not (size.isascii() and size.isdigit() and len(size) < 16 and 0 < int(size) <= bytes_max):
        raise UsageError(f"parameter 'size_bytes' must be 1 to {bytes_max}")
    blob = Blob(check_digest(call.path("digest")), int(size))
    if is_manifest:
        await store.add_manifest(await whole(verified(blob, call.request.stream()), bytes_max))
    else:
        await store.add_blob(blob, call.request.stream())
    return {"digest": blob.digest, "size_bytes": blob.size_bytes}


def _sweeper(services: Services) -> Sweeper:
    return Sweeper(services.images.store, services.ledger, services.leaders_clock.now_ms, services.checkpoints.images)


def _kept(services: Services, survey: Survey, digest: str) -> StoredImage:
    releases = survey.releases[digest]
    image = next(each for each in images_of(releases[0]) if each.digest == digest)
    return {
        "digest": digest,
        "architecture": image.architecture,
        "size_bytes": image.size_bytes,
        "state": "missing" if digest in survey.missing else "in-use",
        "releases": [_release(services, release) for release in releases],
    }


def _release(services: Services, release: Release) -> ImageRelease:
    app, container = services.ledger.state.apps.get(release.app), decode_manifest(release.manifest).container
    return {
        "app": release.app,
        "release": release.number,
        "current": app is not None and app.current == release.number,
        "reference": container.image if container else "",
    }
