"""Offers a standalone node's builds to the remote's keeper, encrypted to the node's own key."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from consensus.log.disk import disk_failure
from daemon.edge.standalone.index import PART_BYTES, SEAL_BYTES
from daemon.edge.standalone.messages import (
    BUILDS_MAX,
    FETCH_BUILD,
    LIST_BUILDS,
    PIECE_BYTES,
    PROBLEM_CHARS_MAX,
    BuildList,
    BuildPiece,
    FetchBuild,
    ListBuilds,
)
from gossip.record import ReplicaHealth
from mesh.errors import MissingError
from mesh.rpc.server import Caller, RpcServer
from mesh.security.identity import encrypt_to
from scheduler.agent.runner import Runner

if TYPE_CHECKING:
    from daemon.edge.standalone.reader import BucketReader

AWAKE_S_MAX = 900.0
"""An unsaved build keeps the node awake for this long, so that a failing bucket does not use up its free hours."""


class BuildServer:
    """Answers a keeper's requests for builds, and tells whether one still awaits its upload.

    Args:
        scratch: The file into which a build is packed.
    """

    def __init__(self, runner: Runner, reader: BucketReader, public_key: bytes, scratch: Path) -> None:
        self._runner = runner
        self._reader = reader
        self._public_key = public_key
        self._scratch = scratch
        self._saved: frozenset[str] | None = None  # by the keeper's word, which is newer than the index
        self._unsaved: set[str] = set()
        self._awake_until = 0.0
        self._packing = trio.Lock()

    def register(self, server: RpcServer) -> None:
        server.register(LIST_BUILDS, self._list)
        server.register(FETCH_BUILD, self._send)

    def awaits_upload(self) -> bool:
        """Return whether the node should stay awake, because sleep would wipe a build that the bucket lacks."""
        is_saved = self._reader.has if self._saved is None else self._saved.__contains__
        unsaved = {name for name in self._runner.portable_builds() if not is_saved(name)}
        if unsaved - self._unsaved:
            self._awake_until = trio.current_time() + AWAKE_S_MAX
        self._unsaved = unsaved
        return self._packing.locked() or (bool(unsaved) and trio.current_time() < self._awake_until)

    async def _list(self, caller: Caller, request: ListBuilds) -> BuildList:
        reader = self._reader
        self._saved = frozenset(request.saved)
        await (reader.read_index() if reader.problem else reader.wait_for_index())
        builds = sorted(self._runner.portable_builds().items())[: BUILDS_MAX + 1]
        ready = (each.assignment_index for each in self._runner.reports() if each.health is ReplicaHealth.HEALTHY)
        problem = reader.problem[:PROBLEM_CHARS_MAX]
        return BuildList(reader.folder, tuple(builds), tuple(ready), tuple(reader.refused), problem)

    async def _send(self, caller: Caller, request: FetchBuild) -> AsyncIterator[BuildPiece]:
        async with self._packing:
            if request.name not in self._runner.portable_builds():
                raise MissingError("no replica on the node uses this build")
            try:
                self._scratch.unlink(missing_ok=True)
                await self._runner.pack_build(request.name, self._scratch)
                size = self._scratch.stat().st_size
                total = size + SEAL_BYTES * -(-size // PART_BYTES)
                with self._scratch.open("rb") as file:
                    while part := await trio.to_thread.run_sync(file.read, PART_BYTES):
                        sealed = encrypt_to(self._public_key, part)
                        for at in range(0, len(sealed), PIECE_BYTES):
                            yield BuildPiece(total, sealed[at : at + PIECE_BYTES])
            except OSError as error:
                raise disk_failure(error, "pack the build into", str(self._scratch)) from error
            finally:
                self._scratch.unlink(missing_ok=True)
