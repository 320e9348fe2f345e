"""Pulls an image from a registry with skopeo, into the mesh's store or to another of skopeo's destinations.

A tag is first resolved to the manifest of one architecture. Everything is then fetched by that digest, so the size and
the platform are known before the download, and a tag that moves meanwhile changes nothing.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import trio

from daemon.apps.images.registry_access import IMAGE_BYTES_MAX, RegistryAccess, registry_access
from daemon.apps.images.service import ImageService
from daemon.base.sizes import format_size
from daemon.cluster.leader_wait import change_deadline
from daemon.local.headroom import spared_bytes
from daemon.secrets.registry_logins import RegistryLogins
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FailedError, FreecloudError, UnavailableError, UsageError
from scheduler.images.config import parse_config
from scheduler.images.failures import DAMAGED, UNREACHABLE, disk_full
from scheduler.images.index import parse_index, wrong_architecture
from scheduler.images.manifest import CONFIG_BYTES_MAX, ImageManifest, blob_of, parse_manifest, short
from scheduler.images.reference import DOCKER_HUB, Reference, parse_reference
from scheduler.manifest.container_spec import ARCHITECTURES, Image

Progress = Callable[[str], object]

DOWNLOAD_S = 3600.0
SILENCE_S = 300.0
"""A download that has not grown for this long has stalled."""

PROGRESS_S = 2.0
EXTRA_BYTES = 1 << 20
"""Allowed in a download's folder besides the image's blobs."""


@dataclass(frozen=True, slots=True)
class Resolved:
    """The image that a reference names for one architecture."""

    manifest: ImageManifest

    @property
    def digest(self) -> str:
        return self.manifest.own.digest

    @property
    def config_digest(self) -> str:
        return self.manifest.config.digest


async def pull_image(images: ImageService, reference: str, architecture: str, on_progress: Progress) -> Image:
    """Add an image to the mesh's store. Nothing is downloaded if the store has what the reference names now."""
    on_progress(f"looking up {reference}")
    async with _open(images, reference, architecture) as pull:
        digest, content = await pull.select()
        if (image := await images.store.find(digest)) is not None:
            on_progress(f"{reference} is {short(digest)}, which the mesh already has")
            return pull.checked(image)
        manifest = await pull.manifest(digest, content)
        async with pull.access.tools.scratch() as folder:
            free = await trio.to_thread.run_sync(free_bytes, images, folder)
            if manifest.size_bytes > free:
                why = (
                    f"it needs {format_size(manifest.size_bytes)}, and the node's disk has room for {format_size(free)}"
                )
                raise disk_full(pull.what, why)
            await pull.download(manifest, folder / "image", on_progress)
            return pull.checked(await images.store.add_folder(folder / "image", on_progress))


async def resolve_image(images: ImageService, reference: str, architecture: str = "") -> Resolved:
    """Ask the registry which image a reference names, without downloading it. The default is this architecture."""
    async with _open(images, reference, architecture) as pull:
        return Resolved(await pull.manifest(*await pull.select()))


async def copy_image(
    images: ImageService,
    reference: str,
    destination: str,
    *,
    writable: Sequence[Path],
    architecture: str = "",
    resolved: Resolved | None = None,
    on_progress: Progress,
) -> str:
    """Pull an image to a destination in skopeo's syntax, and return its digest. It is not added to the store."""
    async with _open(images, reference, architecture) as pull:
        manifest = resolved.manifest if resolved else await pull.manifest(*await pull.select())
        on_progress(f"pulling {reference} ({format_size(manifest.size_bytes)})")
        await pull.copy(manifest, destination, writable)
        return manifest.own.digest


def free_bytes(images: ImageService, folder: Path) -> int:
    """Return the space that temporary files may take before the node would refuse other writes. Blocks."""
    status = os.statvfs(folder)
    return max(0, status.f_bavail * status.f_frsize - spared_bytes(folder, images.core.config.limits))


@asynccontextmanager
async def _open(images: ImageService, text: str, architecture: str) -> AsyncIterator[_Pull]:
    core, what = images.core, f"cannot pull {text[:300]}"
    try:
        reference = parse_reference(text)
    except ValueError as error:
        raise UsageError(f"invalid image reference {text[:300]!r}", why=str(error), code="image.reference") from None
    if reference.host == DOCKER_HUB and (mirror := core.config.network.registries.hub_mirror):
        host, _, repository = f"{mirror}/{reference.repository}".partition("/")
        reference = replace(reference, host=host, repository=repository)
    await core.ledger.read_barrier(deadline=change_deadline(core))  # the login may have gone through another node
    login = RegistryLogins(core.ledger, core.keys).get(reference.host)
    machine = os.uname().machine
    async with registry_access(images, reference.host, login, what) as access:
        yield _Pull(access, reference, text, what, architecture or ARCHITECTURES.get(machine, machine))


@dataclass(frozen=True, slots=True)
class _Pull:
    """The requests for one reference and architecture."""

    access: RegistryAccess
    reference: Reference  # at the mirror, if there is one
    written: str
    what: str  # the first sentence of every error
    architecture: str

    async def select(self) -> tuple[str, bytes | None]:
        """Return the digest of the image's manifest, and its content unless the reference names a list of images."""
        content = await self._inspect(self.reference.digest)
        if (listed := parse_index(content)) is None:
            return blob_of(content).digest, content
        if f"linux/{self.architecture}" not in listed:
            raise wrong_architecture(self.written, self.architecture, listed)
        return listed[f"linux/{self.architecture}"], None

    async def manifest(self, digest: str, content: bytes | None) -> ImageManifest:
        """Read and check the manifest that `select` has found."""
        try:
            manifest = parse_manifest(content or await self._inspect(digest))
        except UsageError as error:
            raise UsageError(self.what, why=str(error), code=error.stable_code) from error
        if content is not None:  # skopeo would copy it whatever its platform is
            config = parse_config(await self._inspect(digest, "--config"))
            if (config.system, config.architecture) != ("linux", self.architecture):
                platform = f"{config.system[:20]}/{config.architecture[:20]}"
                raise wrong_architecture(self.written, self.architecture, [platform])
        if manifest.size_bytes > IMAGE_BYTES_MAX:
            why = f"it has {format_size(manifest.size_bytes)}, and the limit is {format_size(IMAGE_BYTES_MAX)}"
            raise ExhaustedError(self.what, why=why, code="limit.image")
        return manifest

    def checked(self, image: Image) -> Image:
        if image.architecture != self.architecture:
            raise wrong_architecture(self.written, self.architecture, [f"linux/{image.architecture}"])
        return image

    async def copy(self, manifest: ImageManifest, destination: str, writable: Sequence[Path]) -> None:
        source = replace(self.reference, digest=manifest.own.digest).source
        await self.access.run(
            self.what,
            *(f"--override-arch={self.architecture}", "copy", "--remove-signatures", "--retry-times=2"),
            *(*self.access.flags("src-"), source, destination),
            limit_s=DOWNLOAD_S,
            writable=writable,
            mounts=destination.startswith("containers-storage:"),
        )

    async def download(self, manifest: ImageManifest, folder: Path, on_progress: Progress) -> None:
        """Copy the image to a new `dir:` layout, and stop a download that stalls or exceeds the manifest's sizes."""
        failures: list[FreecloudError] = []

        async def copy() -> None:
            try:
                await self.copy(manifest, f"dir:{folder}", [folder.parent])
            except FreecloudError as error:
                failures.append(error)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(copy)
            failures.append(await self._watch(folder, manifest.size_bytes, on_progress))
            nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]

    async def _watch(self, folder: Path, total: int, on_progress: Progress) -> FreecloudError:
        """Report the progress until the download goes wrong, and return the error."""
        on_progress(f"pulling {self.written} ({format_size(total)})")
        done, changed_at = 0, trio.current_time()
        while trio.current_time() - changed_at < SILENCE_S:
            await trio.sleep(PROGRESS_S)
            if (size := await trio.to_thread.run_sync(_size_of, folder)) > total + EXTRA_BYTES:
                why = f"{self.access.host} sent more than the {format_size(total)} that the manifest announces"
                return FailedError(self.what, why=why, code=DAMAGED)
            if size != done:
                done, changed_at = size, trio.current_time()
                on_progress(f"pulling {self.written} ({min(100, done * 100 // total)}% of {format_size(total)})")
        return UnavailableError(self.what, why=f"{self.access.host} sent nothing for {SILENCE_S:g} s", code=UNREACHABLE)

    async def _inspect(self, digest: str, *flags: str) -> bytes:
        """Fetch the manifest with this digest, or without one the tag's. With `--config`, fetch its configuration."""
        content = bytearray()

        def take(piece: bytes) -> None:
            content.extend(piece[: CONFIG_BYTES_MAX - len(content)])

        source = replace(self.reference, digest=digest).source
        await self.access.run(self.what, "inspect", "--raw", *flags, *self.access.flags(), source, on_output=take)
        if digest and not flags and blob_of(bytes(content)).digest != digest:
            why = f"{self.access.host} sent a manifest that does not match its digest"
            raise FailedError(self.what, why=why, code=DAMAGED)
        return bytes(content)


def _size_of(folder: Path) -> int:
    size = 0
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            with suppress(FileNotFoundError):  # skopeo renames a blob when it is complete
                size += entry.stat(follow_symlinks=False).st_size
    return size
