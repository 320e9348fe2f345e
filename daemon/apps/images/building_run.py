"""One build of a Dockerfile: fetching its base images, running buildah within the limits, and storing the result."""

from __future__ import annotations

import json
import os
import resource
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.apps.images.building_cache import BuildCache
from daemon.apps.images.building_context import prepare_context, read_script
from daemon.apps.images.building_output import BuildOutput
from daemon.apps.images.building_settings import StepSettings, load_settings
from daemon.apps.images.building_stages import Recipe, plan_build
from daemon.apps.images.building_syntax import INVALID
from daemon.apps.images.pulling import copy_image, free_bytes, resolve_image
from daemon.apps.images.service import ImageService
from daemon.apps.packages.programs import Programs
from daemon.base.sizes import format_size
from mesh.errors import DeadlineError, FailedError, FreecloudError, UnavailableError, UsageError
from mesh.sizes import manifest_size
from scheduler.builds.output import Masker
from scheduler.builds.workspace import build_limits
from scheduler.containers.requirements import find_program
from scheduler.containers.tool_settings import RUN_ROOT
from scheduler.images.failures import disk_full
from scheduler.images.manifest import short
from scheduler.manifest.container_spec import ARCHITECTURES, Dockerfile, Image
from scheduler.manifest.manifest import Manifest
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.runtime import RunExit
from scheduler.volumes.tools.model import Program

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost

BUILD_S_MAX = 3600.0
EXPORT_S_MAX = 1800.0
WATCH_EVERY_S = 1.0
MEASURE_EVERY_S = 15.0
INODES_SPARED = 0.02
RESULT = "localhost/result"

POLICY = {
    "default": [{"type": "reject"}],
    "transports": {"containers-storage": {"": [{"type": "insecureAcceptAnything"}]}},
}
"""buildah can also take an image from a file or a registry. With this policy it takes only those that we fetched."""


class Build:
    """Builds the source that is unpacked in `folder`/source."""

    def __init__(
        self,
        images: ImageService,
        host: ContainerHost,
        manifest: Manifest,
        cache: BuildCache,
        folder: Path,
        on_progress: Callable[[str], None],
    ) -> None:
        assert manifest.container is not None
        self._images, self._host, self._cache, self._folder = images, host, cache, folder
        self._app, self._file = manifest.name, manifest.container.dockerfile or Dockerfile()
        self._on_progress = on_progress
        self._limits = build_limits(manifest.resources, images.runner.context.allowance)
        self._program = Program(Path(find_program("buildah")))
        self._keeps_cache = True

    async def run(self) -> Image:
        recipe, context = await trio.to_thread.run_sync(self._prepare)
        await self._choose_program(recipe)
        await self._cache.begin()
        try:
            self._cache.state.is_recent |= bool(recipe.recent)
            bases = [await self._fetch_base(local, reference) for local, reference in recipe.bases.items()]
            layers = await self._build(recipe, context)
            image_id = _named(await trio.to_thread.run_sync(self._cache.images), RESULT)
            self._cache.record([*bases, *layers, image_id])
            return await self._store(image_id)
        finally:
            with trio.CancelScope(shield=True):  # each of its tools has a deadline
                await self._cache.end(self._program.path, self._program.readable, keep=self._keeps_cache)

    def _prepare(self) -> tuple[Recipe, Path]:
        """Write the files that buildah reads. Blocks."""
        file, source, machine = self._file, self._folder / "source", os.uname().machine
        script, architecture = read_script(source, file.path, file.text), ARCHITECTURES.get(machine, machine)
        recipe = plan_build(script, file.target, dict(file.args), architecture)
        if recipe.foreign:
            why = f"this node is {architecture}, and nodes do not emulate other processors"
            hint = "remove --platform, or set `platform` in app.yaml to build only on nodes of that kind"
            raise UsageError(recipe.foreign, why=why, hint=hint, code=INVALID)
        context = prepare_context(source, file.path, file.context)
        (self._folder / "programs").mkdir()
        # A recent buildah insists on finding netavark, although a build in its caller's network never runs it.
        (self._folder / "programs/netavark").symlink_to("/bin/false")
        for name, text in {"Dockerfile": recipe.text, "ignore": "", "policy.json": json.dumps(POLICY)}.items():
            (self._folder / name).write_text(text, encoding="utf-8")
        return recipe, context

    async def _choose_program(self, recipe: Recipe) -> None:
        if recipe.unused:
            self._note(f"warning: {self._file.path} has no ARG for {', '.join(recipe.unused)}")
        if recipe.frontend and "docker/dockerfile" not in recipe.frontend:
            self._note(f"warning: ignoring `# syntax={recipe.frontend[:100]}`; the standard syntax applies")
        if recipe.recent:
            self._note(f"{self._file.path} uses {recipe.recent}, and so needs a recent buildah")
        if recipe.recent or self._cache.state.is_recent:
            self._program = await Programs(self._images.channel, self._images.core.events.add)("buildah", self._note)

    def _note(self, text: str) -> None:
        self._on_progress(escape_controls(text))

    async def _fetch_base(self, local: str, reference: str) -> str:
        """Bring the cache's copy of an image up to date, and return its id."""
        cached = _named(await trio.to_thread.run_sync(self._cache.images), local)
        try:
            resolved = await resolve_image(self._images, reference)
        except UnavailableError as error:
            if not cached:
                raise
            self._note(f"warning: using the copy of {reference} from an earlier build: {error.why or error.what}")
            return cached
        if (image_id := resolved.config_digest.removeprefix("sha256:")) != cached:
            await self._check_room(3 * resolved.manifest.size_bytes, reference)
            destination = f"containers-storage:[overlay@{self._cache.storage}+{RUN_ROOT}]{local}"
            writable = (self._cache.data,)
            await copy_image(
                self._images, reference, destination, writable=writable, resolved=resolved, on_progress=self._note
            )
        return image_id

    async def _check_room(self, size_bytes: int, what: str) -> None:
        free = await trio.to_thread.run_sync(free_bytes, self._images, self._folder)
        if size_bytes > free:
            why = f"{what} needs about {format_size(size_bytes)}, and the node's disk has room for {format_size(free)}"
            raise disk_full(f"cannot build {self._app}", why)

    async def _build(self, recipe: Recipe, context: Path) -> list[str]:
        """Run the steps, and return the images that they made or reused."""
        folder, masker = self._folder, Masker()
        output = BuildOutput(self._file.path, recipe, str(context), masker, self._on_progress)
        async with self._cache.memory() as memory:
            home = self._images.core.home.containers.parent
            settings = await trio.to_thread.run_sync(load_settings, memory, folder / "programs", home)
            masker.hide(settings.credentials)
            for note in settings.notes:
                self._note(masker.masked(note))
            for path in (memory, folder):
                await self._host.give(path)
            outcome: RunExit | FreecloudError = output.stopped("it was interrupted")

            async def watch(scope: trio.CancelScope) -> None:
                nonlocal outcome
                outcome, self._keeps_cache = await self._exceeded_disk(output), False
                scope.cancel()

            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch, nursery.cancel_scope)
                try:
                    outcome = await self._run_steps(recipe, context, settings, output)
                except DeadlineError:
                    outcome = output.stopped(f"the build timed out after {BUILD_S_MAX:g} s")
                except FreecloudError as error:
                    outcome = error
                nursery.cancel_scope.cancel()
        if isinstance(outcome, FreecloudError):
            raise outcome
        if outcome.status:
            raise output.failure(outcome, manifest_size(self._limits.memory_bytes))
        return output.layers

    async def _run_steps(self, recipe: Recipe, context: Path, settings: StepSettings, output: BuildOutput) -> RunExit:
        folder = self._folder
        descriptors = min(self._limits.descriptors, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
        words = (
            *("build", "--layers", "--force-rm", "--format=docker", "--pull-never", "--http-proxy=false"),
            *("--isolation=rootless", "--network=host", "--identity-label=false", f"--tag={RESULT}"),
            *(f"--signature-policy={folder / 'policy.json'}", f"--ignorefile={folder / 'ignore'}"),
            *(f"--build-arg={name}={value}" for name, value in recipe.arguments.items()),
            f"--ulimit=nofile={descriptors}:{descriptors}",  # an older buildah's default is 1,024
            *(*settings.flags, f"--file={folder / 'Dockerfile'}", str(context)),
        )
        own = {"TMPDIR": str(self._cache.tmp), "CONTAINERS_HELPER_BINARY_DIR": str(folder / "programs")}
        return await self._host.run_tool(
            self._host.buildah(*words, program=self._program.path, storage=self._cache.storage),
            network=True,
            builds=True,
            readable=(*self._program.readable, *settings.readable),
            writable=(self._cache.data, folder),
            environment=settings.environment | own,
            local_ports=settings.local_ports,
            limits=self._limits,
            on_line=output.add,
            deadline=trio.current_time() + BUILD_S_MAX,
        )

    async def _exceeded_disk(self, output: BuildOutput) -> FreecloudError:
        """Wait until the build has written more than its limit, or the node's disk is nearly full."""
        bytes_max, before = self._limits.disk_bytes, await self._cache.size()
        free_then = await trio.to_thread.run_sync(free_bytes, self._images, self._folder)
        left, due = bytes_max, trio.current_time() + MEASURE_EVERY_S
        while True:
            await trio.sleep(WATCH_EVERY_S)
            free = await trio.to_thread.run_sync(free_bytes, self._images, self._folder)
            disk = await trio.to_thread.run_sync(os.statvfs, self._folder)
            if not free or disk.f_favail < disk.f_files * INODES_SPARED:
                return disk_full(output.stopped("").what, "this node's disk is nearly full")
            if (started := trio.current_time()) < due and free_then - free < left:
                continue
            size = await self._cache.size()
            if size - before > bytes_max:
                why = f"the build wrote more than {format_size(bytes_max)}"
                return output.stopped(why, "set resources.disk above that in app.yaml")
            now = trio.current_time()
            free_then, left, due = free, bytes_max - (size - before), now + max(MEASURE_EVERY_S, 10 * (now - started))

    async def _store(self, image_id: str) -> Image:
        state, store = self._cache.state, self._images.store
        if state.image_id == image_id and (image := await store.find(state.digest)) is not None:
            self._note(f"the image is unchanged: {short(image.digest)}")
            return image
        self._note("exporting the image")
        layout = self._folder / "image"
        lines: deque[str] = deque(maxlen=1)
        words = ("push", "--quiet", "--disable-compression=false", "--format=v2s2", image_id, f"dir:{layout}")
        ended = await self._host.run_tool(
            self._host.buildah(*words, program=self._program.path, storage=self._cache.storage),
            mounts=True,
            readable=self._program.readable,
            writable=(self._cache.data, self._folder),
            environment={"TMPDIR": str(self._cache.tmp)},
            limits=self._limits,
            on_line=lines.append,
            deadline=trio.current_time() + EXPORT_S_MAX,
        )
        if ended.status:
            self._keeps_cache = False  # a layer may be damaged
            what, why = f"cannot export the image of {self._app}", ended.explanation or "".join(lines) or str(ended)
            is_full = "no space left" in why.lower()
            raise disk_full(what, "this node's disk is full") if is_full else FailedError(what, why=why[:400])
        image = await store.add_folder(layout, self._on_progress)
        state.image_id, state.digest = image_id, image.digest
        return image


def _named(images: dict[str, list[str]], name: str) -> str:
    """Return the id of the image with this name, or ""."""
    return next((image for image, names in images.items() if f"{name}:latest" in names), "")
