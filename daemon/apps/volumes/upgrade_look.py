"""Finds the data in a replica's folder while the mesh still has the previous release, whose nodes cannot be asked.

A command in the replica lists the files that are newer than the folder, and this node compares them with the source.
"""

from __future__ import annotations

import json
import os
import secrets
import stat
import zlib
from pathlib import Path

import trio

from consensus.ledger.records import Assignment
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.errors import FailedError
from scheduler.agent import file_kinds
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.context import FETCH_S_MAX
from scheduler.agent.runner import Runner
from scheduler.agent.written_files import classify, written_files
from scheduler.app_exec import APP_EXEC
from scheduler.manifest.manifest import decode_manifest
from scheduler.runtimes.messages import ExecRequest

LIST_S = 120.0
FILES_MAX = 50_000
HEAD_BYTES = 64 * 1024

LISTER = f"""
import json, os, stat, sys, zlib

excluded, files = set(sys.argv[1:]), {{}}
for parent, folders, names in os.walk("."):
    prefix = (parent + "/")[2:]
    folders[:] = [name for name in folders if prefix + name not in excluded and not is_cache_folder(prefix + name)]
    for name in names:
        try:
            files[prefix + name] = os.lstat(prefix + name)
        except FileNotFoundError:
            continue
filled = min((status.st_ctime for status in files.values()), default=0)
newer = [path for path, status in files.items() if stat.S_ISREG(status.st_mode) and status.st_mtime > filled]
for path in [path for path in newer if database_of(path) not in excluded and not is_disposable(path)][:{FILES_MAX}]:
    try:
        with open(path, "rb") as file:
            checksum = zlib.crc32(file.read({HEAD_BYTES}))
    except FileNotFoundError:
        continue
    except PermissionError:
        checksum = -1
    print(json.dumps([path, files[path].st_size, int(files[path].st_mtime), checksum]))
"""
"""It runs after the source of `file_kinds`. A build's files keep their times when they are copied, so none is newer."""


@dataclass(frozen=True, slots=True)
class ListedFile:
    path: str
    size_bytes: int
    modified_s: int  # Unix time
    checksum: int  # of its first HEAD_BYTES


async def find_data(core: NodeCore, runner: Runner, assignment: Assignment) -> tuple[str, ...]:
    """Return the data that a process replica on any trusted node has written outside its volumes.

    Raises:
        MissingError, UnavailableError: The replica has not started, or its node does not answer.
        FailedError: Its folder cannot be listed.
    """
    if (replica := runner.replica(assignment.replica_id)) is not None:
        return (await written_files(replica.plan, runner.context, replica.folder)).data
    release = core.ledger.state.releases[assignment.app, assignment.release]
    manifest = decode_manifest(release.manifest)
    excluded = [*(each.path for each in manifest.volumes), *(each.path for each in manifest.folders)]
    listed = await _list(core, assignment, excluded)
    if not listed:
        return ()
    source = runner.context.folders.apps / f".source.{secrets.token_hex(4)}"
    try:
        await runner.context.bundles.unpack(release.bundle, source, deadline=deadline_in(FETCH_S_MAX))
        return await trio.to_thread.run_sync(data_among, listed, source)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, source)


async def _list(core: NodeCore, replica: Assignment, excluded: list[str]) -> list[ListedFile]:
    program = await trio.Path(file_kinds.__file__).read_text() + LISTER
    request = ExecRequest(replica.replica_id, ("python3", "-I", "-S", "-c", program, *excluded))
    what, listed = f"cannot list the files of replica {replica.replica_id}", list[ListedFile]()
    async with core.peers.stream(replica.node, APP_EXEC, request, deadline=deadline_in(LIST_S)) as pieces:
        async for piece in pieces:
            try:
                rows = [json.loads(line.text) for line in piece.lines if line.stream == "stdout"]
                listed += [ListedFile(str(path), int(size), int(time), int(crc)) for path, size, time, crc in rows]
            except (ValueError, TypeError) as error:
                raise FailedError(what, why="the listing is malformed") from error
            if len(listed) > FILES_MAX:
                raise FailedError(what, why=f"the listing has more than {FILES_MAX} files")
            if piece.exit_code:
                raise FailedError(what, why=f"python3 ended there with status {piece.exit_code}")
    return listed


def data_among(listed: list[ListedFile], source: Path) -> tuple[str, ...]:
    """Return the listed files that are data, given the unpacked source of their release. Blocks."""
    shipped = {str(path.relative_to(source)) for path in source.rglob("*") if path.is_file()}
    written = {}
    for file in listed:
        if file.path not in shipped or not _is_same(file, source / file.path):
            written[file.path] = os.stat_result((stat.S_IFREG, 0, 0, 1, 0, 0, file.size_bytes, 0, file.modified_s, 0))
    return classify(source, dict.fromkeys(shipped, (-1, -1)), written).data


def _is_same(file: ListedFile, original: Path) -> bool:
    with original.open("rb") as opened:
        return (original.stat().st_size, zlib.crc32(opened.read(HEAD_BYTES))) == (file.size_bytes, file.checksum)
