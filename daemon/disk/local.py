"""Measures this node's state and data directories, and prunes with the collectors of builds and layer caches."""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

import trio

from daemon.apps.images.building import prune_build_caches
from daemon.apps.images.service import ImageService
from daemon.disk.kinds import BUCKETS, FILES, PATHS
from daemon.disk.messages import DataDisk, Measured, Pruned
from mesh.added_fields import at_level
from mesh.errors import DiskError, FreecloudError, MissingError, RefusedError
from mesh.levels import MINIMUM_LEVEL
from scheduler.builds.toolchain import INDEX_CACHE
from scheduler.containers.wrapping import as_root_of_containers
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.bloom import PAGE

WALK_S, BUCKETS_S = 20.0, 5.0
HUNG_S = 5.0
"""The time that the walk has beyond its own limit."""

PROGRAM = (os.path.realpath(sys.executable), "-I", "-S", str(Path(__file__).with_name("walk.py")))
SPARE, SPARE_WITH_ALL = " spare", " spare with all"
"""End the label of a path that a prune deletes."""


class LocalDisk:
    """This node's state directory. It is walked by one child process at a time."""

    def __init__(self, images: ImageService, chunks: LazyChunkStore) -> None:
        self._images, self._chunks = images, chunks
        self._core, self._builder = images.core, images.runner.context.builder
        self._root = images.core.home.root
        self._turn = trio.Lock()
        self._latest: tuple[float, Measured] | None = None  # with the time at which it began

    async def measure(self) -> Measured:
        """Measure the directory. Requests that have waited for the same turn share its result."""
        asked_at = trio.current_time()
        async with self._turn:
            if self._latest is None or self._latest[0] <= asked_at:
                self._latest = trio.current_time(), await self._measure()
            return self._latest[1]

    async def _measure(self) -> Measured:
        spare = dict.fromkeys(await self._spare(everything=True), SPARE_WITH_ALL)
        spare |= dict.fromkeys(await self._spare(everything=False), SPARE)
        sizes, problem = await self._walk(spare)
        data_disk, kinds = None, Counter[str]()
        if (directory := self._core.home.data_directory()) is not None:
            data_sizes, data_problem = await self._walk({}, directory)
            kinds.update(data_sizes)
            problem = problem or data_problem
            data_disk = DataDisk(str(directory), *await _size_and_free(directory), kinds.total())
        for label, size_bytes in sizes.items():
            kinds[label.partition(" ")[0]] += size_bytes
        warnings = filter(None, (problem, await self._divide_chunks(kinds)))
        measured = Measured(
            *await _size_and_free(self._root),
            kinds=tuple((+kinds).most_common()),
            prunable_bytes=_total(sizes, SPARE),
            prunable_all_bytes=_total(sizes, SPARE, SPARE_WITH_ALL),
            is_complete=not problem,
            warnings=tuple(warnings),
            data_disk=data_disk,
        )
        mesh = self._core.ledger.state.mesh
        return at_level(measured, mesh.feature_level if mesh else MINIMUM_LEVEL)

    async def prune(self, *, everything: bool) -> Pruned:
        """Delete what `measure` counts as prunable. The collectors decide again, under their own locks."""
        async with self._turn:
            spare = dict.fromkeys(await self._spare(everything=everything), SPARE)
            before, problem = await self._walk(spare) if spare else ({}, "")
            warnings = [f"more may have been freed: {problem}"] if problem else []
            if self._builder.busy_apps() or self._images.building.locked():
                warnings.append("kept what a running build or a starting replica uses")
            try:
                await self._builder.prune(frozenset(self._core.ledger.state.apps), self._without_caches(everything))
                await prune_build_caches(self._images, None, everything=True)
                if everything:
                    await self._images.channel.delete_index()
            except OSError as error:
                raise DiskError("cannot prune the state directory", why=str(error)) from error
            after = (await self._walk(spare))[0] if spare else {}
            return Pruned(max(0, _total(before, SPARE) - _total(after, SPARE)), tuple(warnings))

    def _without_caches(self, everything: bool) -> frozenset[str]:
        """Return the apps whose download caches may go. A rollback may build again, offline if its cache allows."""
        releases = Counter(app for app, _ in self._core.ledger.state.releases)
        return frozenset(app for app, count in releases.items() if everything or count == 1)

    async def _spare(self, *, everything: bool) -> list[Path]:
        apps = frozenset(self._core.ledger.state.apps)
        try:
            paths = await self._builder.prunable(apps, self._without_caches(everything))
            if not self._images.building.locked():
                paths += map(Path, await trio.Path(self._images.build_caches).glob("*"))
        except OSError as error:
            raise DiskError("cannot list the builds", why=str(error)) from error
        return paths + [self._images.channel.folder / INDEX_CACHE] * everything

    async def _walk(self, spare: Mapping[Path, str], root: Path | None = None) -> tuple[dict[str, int], str]:
        """Return the sizes by label, and the reason why they are too low, if they are."""
        labels = labels_with({str(path.relative_to(self._root)): mark for path, mark in spare.items()})
        last = sorted(set(labels.values()) - set(PATHS.values()))
        request = {"root": str((root or self._root).absolute()), "labels": labels, "last": last, "limit_s": WALK_S}
        what, command = "cannot measure the state directory", await self._command()
        try:
            with trio.fail_after(WALK_S + HUNG_S):
                done = await trio.run_process(
                    command, stdin=json.dumps(request).encode(), capture_stdout=True, capture_stderr=True, check=False
                )
        except (OSError, trio.TooSlowError) as error:
            raise DiskError(what, why=str(error) or f"the disk did not answer in {WALK_S + HUNG_S:g} s") from error
        if done.returncode:
            raise DiskError(what, why=done.stderr[-200:].decode(errors="replace").strip())
        result = json.loads(done.stdout)
        return result["sizes"], result["problem"]

    async def _command(self) -> list[str]:
        """Return the walk's command. An ordinary user can read containers' files only in their user namespace."""
        if os.geteuid() != 0 and await trio.Path(self._core.home.containers).exists():
            with suppress(RefusedError):  # the walk names a directory that it cannot read
                return await trio.to_thread.run_sync(as_root_of_containers, await self._images.host(), list(PROGRAM))
        return list(PROGRAM)

    async def _divide_chunks(self, kinds: Counter[str]) -> str:
        """Move this node's chunks of the system buckets from `FILES` to their kinds. Return a warning, or ""."""
        why = f"timed out after {BUCKETS_S:g} s"
        with trio.move_on_after(BUCKETS_S):
            try:
                for bucket, kind in BUCKETS.items():
                    size_bytes = min(await self._bucket_bytes(bucket), kinds[FILES])
                    kinds.update({FILES: -size_bytes, kind: size_bytes})
                return ""
            except FreecloudError as error:
                why = str(error)
        return f"`{FILES}` includes snapshots, archives or images, because listing them failed: {why}"

    async def _bucket_bytes(self, name: str) -> int:
        """Add up the chunks that this node has of a bucket, by its own copy of the index."""
        files = self._images.files.with_system_buckets()
        try:
            bucket = files.bucket(name)
        except MissingError:
            return 0
        seen: set[bytes] = set()
        size_bytes, after, has_more = 0, "", True
        while has_more:
            page, names = files.page(name, prefix="", delimiter="", after=after, limit=PAGE), set()
            for stored in page.objects:
                names |= {chunk async for chunk in files.chunks_of(bucket, stored.content) if chunk not in seen}
            size_bytes += await trio.to_thread.run_sync(self._chunks.size_of, list(names))
            seen |= names
            after, has_more = page.after, bool(page.after)
        return size_bytes


async def _size_and_free(folder: Path) -> tuple[int, int]:
    status = await trio.to_thread.run_sync(os.statvfs, folder)
    return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize


def labels_with(marks: Mapping[str, str]) -> dict[str, str]:
    """Return `PATHS`, with a mark appended to the kinds of these relative paths and of everything in them."""
    labels = dict(PATHS)
    for path in sorted(marks):
        for pattern, kind in PATHS.items():  # a parent precedes its children
            names, own = pattern.split("/"), path.split("/")
            if _begins_alike(own, names):
                labels["/".join(own + names[len(own) :])] = kind + marks[path]
    return labels


def _begins_alike(names: Collection[str], patterns: Collection[str]) -> bool:
    return all(fnmatchcase(name, pattern) for name, pattern in zip(names, patterns, strict=False))


def _total(sizes: Mapping[str, int], *marks: str) -> int:
    return sum(size_bytes for label, size_bytes in sizes.items() if label.endswith(marks))
