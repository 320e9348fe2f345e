"""Gives a new release its images. It runs before anything else changes, so a failure leaves the app as it is."""

from __future__ import annotations

import gzip
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Release, ReleaseState
from daemon.apps.images.messages import PREPARE, PrepareImage
from daemon.apps.images.preparing import FETCH_S, PREPARE_S
from daemon.apps.images.retention import RELEASES_KEPT, images_of, kept_images
from daemon.base.clock import deadline_in
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.output import readable
from daemon.deploys.steps.rollouts import deploy_line
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.errors import MissingError, OutcomeUnknown, RefusedError, UnavailableError, UnreachableError, UsageError
from scheduler.images.config import ImageConfig
from scheduler.images.index import WRONG_ARCHITECTURE, wrong_architecture
from scheduler.images.manifest import short
from scheduler.images.reference import parse_reference
from scheduler.manifest.container_spec import Container, Image
from scheduler.manifest.image_volumes import with_declared
from scheduler.manifest.manifest import Manifest, decode_manifest, encode_manifest
from scheduler.manifest.with_image import with_images
from scheduler.planning.cluster_view import look
from scheduler.planning.image_nodes import ImageNode, capable_nodes, eligible_nodes
from scheduler.planning.scaling import replicas_after
from storage.objects.incoming import streamed

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft

EMPTY_TAR = bytes(1024)


class ReleaseImages:
    """Finds the images for the drafts of one request, and prepares them at most once.

    Args:
        bundle: The new source; None for a change of settings, which keeps the current images if it can.
        stored: Digests of images in the store, which replace a pull or a build.
    """

    def __init__(
        self, services: AppComponents, bundle: str | None, stored: Sequence[str], emit: Emit[DeployLine]
    ) -> None:
        self._services = services
        self._bundle = bundle
        self._stored = stored
        self._emit = emit
        self._prepared: dict[object, tuple[Image, ...]] = {}

    async def complete(self, draft: Draft) -> Draft:
        """Return the draft of a container app with its images, and with what follows from them."""
        services, manifest, container = self._services, draft.manifest, draft.manifest.container
        assert container is not None
        services.scheduler.check(manifest)  # such mistakes should not wait for a build
        before = None if draft.base is None else decode_manifest(draft.base.manifest).container
        bundle = self._bundle
        if bundle is None:
            assert draft.base is not None
            await services.scheduler.fetch_source(bundle := draft.base.bundle, deadline=deadline_in(FETCH_S))
        if self._bundle is None and before is not None and _origin(before) == _origin(container):
            await _check_source(services, container, bundle, builds=False)
            images = before.images
        elif (images := self._prepared.get(_origin(container), ())) == ():
            images = await prepare_images(services, manifest, bundle, self._emit, stored=self._stored)
            self._prepared[_origin(container)] = images
        config, state = await services.images.store.config(images[0].digest), services.ledger.state
        manifest, notices = with_images(manifest, images, config)
        record = state.volumes.apps.get(manifest.name)
        manifest, kept = with_declared(
            manifest,
            config.volumes,
            replicas=replicas_after(state.apps.get(manifest.name), manifest),
            existing=[each.name for each in record.volumes] if record else [],
        )
        return replace(draft, manifest=manifest, notices=(*draft.notices, *notices, *kept))


async def prepare_images(
    services: AppComponents,
    manifest: Manifest,
    bundle: str | None,
    emit: Emit[DeployLine],
    *,
    stored: Sequence[str] = (),
    announce: bool = True,
) -> tuple[Image, ...]:
    """Pull or build an app's image for each architecture among the nodes that may run it. Nothing else changes.

    Args:
        bundle: The source, on this node. Without it, only a Dockerfile is missed; `files` are not checked.
        stored: Digests of images in the store, which are used instead.
        announce: Whether to name the digests at the end. A release of these images will do so again.
    """
    container = manifest.container
    assert container is not None
    view = look(trio.current_time(), services.ledger.state, services.views.view())
    nodes = eligible_nodes(view, services.identity.node_id, manifest)
    builds = container.dockerfile is not None and not stored
    if bundle is not None or builds:
        await _check_source(services, container, bundle, builds=builds)
    wanted = sorted({node.architecture for node in nodes})
    if stored:
        images = await _find_stored(services, stored, wanted, container.architecture)
    else:
        images, lacking = [], []
        for architecture in wanted:
            own = [node for node in nodes if node.architecture == architecture]
            workers = own if builds else capable_nodes(view, services.identity.node_id)
            request = PrepareImage(encode_manifest(manifest), architecture, bundle or "")
            try:
                images.append(await _prepare_on_any(services, workers, manifest, request, emit))
            except UsageError as error:
                if error.stable_code != WRONG_ARCHITECTURE:
                    raise
                lacking.append(error)
        if not images:
            raise lacking[0]
    lines = [f"image for {image.architecture}: {image.digest}" for image in images]
    for architecture in sorted({*wanted} - {image.architecture for image in images}):
        names = ", ".join(node.name for node in nodes if node.architecture == architecture)
        lines.append(f"there is no image for {architecture}, so the app cannot run on {names}")
    await emit(deploy_line(manifest.name, None, "the image is ready", output=lines if announce else ()))
    return tuple(images)


def deployed_images(services: AppComponents, app: str, manifest: Manifest) -> tuple[Image, ...]:
    """Return the images that an app runs for the manifest's reference, if a node that may run the manifest can use one.

    An app that has never worked has none, so that a repaired image under the same tag is found.
    """
    state, container = services.ledger.state, manifest.container
    record = state.apps.get(app)
    if record is None or container is None or not container.image:
        return ()
    if record.state is ReleaseState.FAILED and not record.previous_stable:
        return ()
    before = decode_manifest(state.releases[app, record.current].manifest).container
    if before is None or not before.image or parse_reference(before.image) != parse_reference(container.image):
        return ()
    view = look(trio.current_time(), state, services.views.view())
    usable = {node.architecture for node in eligible_nodes(view, services.identity.node_id, manifest)}
    images = tuple(image for image in before.images if container.architecture in ("", image.architecture))
    return images if any(image.architecture in usable for image in images) else ()


async def keep_images(services: AppComponents, manifest: Manifest, emit: Emit[DeployLine]) -> list[str]:
    """Return the digests that an app with volumes keeps, because a newer program may convert its data irreversibly."""
    images = deployed_images(services, manifest.name, manifest) if manifest.volume_app else ()
    if images and manifest.container is not None:
        text = f"keeping the deployed image of {manifest.container.image}, because the app has volumes"
        await emit(deploy_line(manifest.name, None, "the image is ready", output=[f"{text}; --pull updates it"]))
    return [image.digest for image in images]


async def image_configs(services: AppComponents, images: Sequence[Image]) -> list[ImageConfig]:
    return [await services.images.store.config(image.digest) for image in images]


async def empty_bundle(services: AppComponents) -> str:
    """Store the source of an app that needs no files."""
    return (await services.bundles.put(streamed(gzip.compress(EMPTY_TAR, mtime=0)))).bundle


async def tool_node(services: AppComponents) -> ImageNode:
    """Choose a node to load an archive or ask a registry. Raises RefusedError if there is none."""
    view = look(trio.current_time(), services.ledger.state, services.views.view())
    first, *others = capable_nodes(view, services.identity.node_id)
    if others and first.node_id == services.identity.node_id:
        try:
            await services.images.host()  # an upload cannot be repeated on another node
        except RefusedError:
            return others[0]
    return first


def _origin(container: Container) -> object:
    return container.image, container.dockerfile, container.architecture


async def _check_source(services: AppComponents, container: Container, bundle: str | None, *, builds: bool) -> None:
    needed = [(source, "files") for _, source in container.files]
    if builds and container.dockerfile is not None and not container.dockerfile.text:
        needed.insert(0, (container.dockerfile.path, "dockerfile"))
    paths = await services.bundles.inspect(bundle, folders=True) if needed and bundle else frozenset()
    for path, key in needed:
        is_folder = key == "files" and (path == "." or any(each.startswith(f"{path}/") for each in paths))
        if path not in paths and not is_folder:
            hint = f"check `{key}` in app.yaml, and deploy from the app's folder"
            raise UsageError(f"{path} is not in the app's source", why=f"`{key}` names it", hint=hint)


async def _find_stored(
    services: AppComponents, digests: Sequence[str], wanted: Sequence[str], platform: str
) -> list[Image]:
    """Return the stored images. Those of other architectures stay in the release, for nodes that may join."""
    images: dict[str, Image] = {}
    for digest in dict.fromkeys(digests):
        if (image := await services.images.store.find(digest)) is None:
            hint = "upload its archive again"
            raise MissingError(f"image {short(digest)} is not in the mesh's store", hint=hint, code="image.missing")
        if images.setdefault(image.architecture, image) is not image:
            why, hint = "a release has one for each architecture", "save only one image in the archive"
            raise UsageError(f"several images are given for {image.architecture}", why=why, hint=hint)
    if not images.keys() & {*wanted}:
        raise wrong_architecture("the upload", wanted[0], [f"linux/{architecture}" for architecture in images])
    return [image for architecture, image in sorted(images.items()) if platform in ("", architecture)]


async def _prepare_on_any(
    services: AppComponents,
    nodes: Sequence[ImageNode],
    manifest: Manifest,
    request: PrepareImage,
    emit: Emit[DeployLine],
) -> Image:
    """Ask the first node that can be reached, and whose tools work."""
    for node in nodes:
        try:
            return await _prepare_on(services, node, manifest, request, emit)
        except (UnreachableError, OutcomeUnknown) as error:
            if node is nodes[-1]:
                what = f"cannot prepare the image on {node.name}"
                raise UnavailableError(what, why=str(error), hint="deploy again") from error
            await emit(deploy_line(manifest.name, None, f"cannot reach {node.name}; trying another node"))
        except RefusedError as error:
            if node is nodes[-1] or error.stable_code != "sandbox.no-containers":
                raise
            await emit(deploy_line(manifest.name, None, f"{node.name} cannot run containers; trying another node"))
    raise AssertionError("there is a node, and the last one returns or raises")


async def _prepare_on(
    services: AppComponents, node: ImageNode, manifest: Manifest, request: PrepareImage, emit: Emit[DeployLine]
) -> Image:
    assert manifest.container is not None
    text = f"{'building' if manifest.container.dockerfile else 'preparing'} the {request.architecture} image"
    await emit(deploy_line(manifest.name, None, text := f"{text} on {node.name}"))
    async with services.peers.stream(node.node_id, PREPARE, request, deadline=deadline_in(PREPARE_S)) as messages:
        async for message in messages:
            for image in message.images:
                return Image(image.architecture, image.digest, image.size_bytes)
            text = readable(message.status) or text
            await emit(deploy_line(manifest.name, None, text, output=map(readable, message.output)))
    raise OutcomeUnknown("the node ended the request without a result")


async def check_rollback(services: AppComponents, target: Release) -> None:
    """Refuse a rollback to a release whose image was deleted, and otherwise claim the image."""
    for image in images_of(target):
        try:
            found = await services.images.store.find(image.digest)
        except UnavailableError:
            if image.digest in kept_images(services.ledger.state):  # the nodes may have it unpacked
                continue
            raise
        if found is None:
            why = f"its image {short(image.digest)} is no longer stored"
            hint = f"deploy that version again; images are kept for an app's last {RELEASES_KEPT} releases"
            what = f"cannot roll back {target.app} to release {target.number}"
            raise MissingError(what, why=why, hint=hint, code="image.missing")
