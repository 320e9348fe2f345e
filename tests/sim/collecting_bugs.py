"""Bugs to plant in collection, by which it is known that schedules find such: `python -m tests.sim.collecting_bugs`."""

from __future__ import annotations

import argparse
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import trio

from storage.chunks.chunks import ChunkRef
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.content import unpack_refs
from storage.index.index_entries import Content
from storage.index.index_tables import IndexTables
from storage.maintenance.repair import RepairWorker
from storage.objects.objects import Objects
from storage.objects.uploads import Uploads
from tests.sim.collecting import run, shape_of

_all_versions = IndexTables.all_versions


def _as_old_as_it_was(self: LazyChunkStore, name: bytes, sealed: bytes, **how: bool) -> None:
    self._opened().put(name, sealed, **how)


async def _none_under_way(self: Uploads) -> float:
    return trio.current_time()


def _newest_alone(self: IndexTables, **asked: Any) -> list[Any]:
    return [found for found in _all_versions(self, **asked) if found[1].is_newest]


async def _lists_alone(self: Objects, content: Content, cipher: object) -> AsyncIterator[ChunkRef]:
    for ref in unpack_refs(content.refs):
        yield ref


async def _never(self: RepairWorker, name: bytes, generation: int | None) -> bool:
    return False


BUGS: dict[str, Callable[[], AbstractContextManager[object]]] = {
    "a piece that is put again is as old as it was": lambda: patch.object(LazyChunkStore, "put", _as_old_as_it_was),
    "uploads under way are not asked for": lambda: patch.object(Uploads, "all_began_after", _none_under_way),
    "old versions need nothing": lambda: patch.object(IndexTables, "all_versions", _newest_alone),
    "what lists name is not needed": lambda: patch.object(Objects, "refs_of", _lists_alone),
    "garbage is given copies": lambda: patch.object(RepairWorker, "_is_garbage", _never),
    "garbage stays for two hours": lambda: patch("storage.maintenance.repair.KEPT_S", 7200.0),
}


def catches(bug: str, seed: int) -> bool:
    with BUGS[bug]():
        return bool(run(seed))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.collecting_bugs", description=__doc__)
    parser.add_argument("--seeds", type=int, default=400)
    seeds = range(parser.parse_args().seeds)
    for bug in BUGS:
        found = [seed for seed in seeds if catches(bug, seed)]
        long = sum(shape_of(seed).has_guests for seed in found)
        print(
            f"{bug}: {len(found) - long} short and {long} long of {len(seeds)} schedules; first {found[:5]}", flush=True
        )


if __name__ == "__main__":
    main()
