"""Streams a snapshot as a tar archive. restic only reads the repository for this, so it needs no sandbox."""

from __future__ import annotations

import subprocess
import tarfile
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager

import trio

from consensus.ledger.features.volume_records import Ownership
from mesh.errors import DeadlineError, FailedError
from scheduler.volumes.repository import Repository
from scheduler.volumes.tools.model import Program
from scheduler.volumes.tools.worker import marks
from scheduler.volumes.tools.worker.restic import OPTIONS, Outcome, parse
from scheduler.volumes.tools.workers import CHUNK_BYTES, background

WHAT = "cannot read the snapshot"
IDLE_S = 600.0
ERROR_BYTES_KEPT = 16 * 1024
RECORD_BYTES = 10240
FIFOS_MAX = 10_000


def dump(restic: Program, repository: Repository, snapshot: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
    """Run `restic dump` during the block. The stream raises a FreecloudError in place of its end if restic fails."""
    return output(restic, repository, "dump", "--archive", "tar", snapshot, "/")


async def container_head(restic: Program | None, repository: Repository, snapshot: str, ownership: Ownership) -> bytes:
    """Return the entries that `restic dump` leaves out of a container's volume: the folder itself, and the FIFOs."""
    members = [marks.first_entry(ownership.uid, ownership.gid, ownership.mode, is_foreign=ownership.is_foreign)]
    if restic is not None:
        rest = b""
        async with output(restic, repository, "ls", snapshot) as listing:
            async for chunk in listing:
                lines, _, rest = (rest + chunk).rpartition(b"\n")
                members += _fifos(lines) if b'"fifo"' in lines else ()
                if len(members) > FIFOS_MAX:
                    raise FailedError(WHAT, why=f"it has more than {FIFOS_MAX:,} FIFOs")
    return b"".join(member.tobuf(tarfile.PAX_FORMAT) for member in members)


def _fifos(lines: bytes) -> Iterator[tarfile.TarInfo]:
    for node in map(parse, lines.decode(errors="replace").split("\n")):
        if node.get("type") == "fifo" and "\ufffd" not in node["path"]:  # restic's JSON holds only UTF-8 names
            member = tarfile.TarInfo(node["path"].lstrip("/"))
            member.type, member.mode, member.mtime = tarfile.FIFOTYPE, node.get("mode", 0) & 0o777, int(time.time())
            member.uid, member.gid = node["uid"], node["gid"]
            yield member


async def prefixed(head: bytes, stream: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    """Yield a stream with `head` before its first chunk, so that an early failure still precedes all output."""
    async for chunk in stream:
        yield head + chunk
        head = b""


@asynccontextmanager
async def output(restic: Program, repository: Repository, *arguments: str) -> AsyncIterator[AsyncIterator[bytes]]:
    """Run a command of restic that only reads, and stream its output."""
    command = [str(restic.path), *OPTIONS, "--quiet", "--no-lock", "--no-cache", *arguments]
    try:
        process = await trio.lowlevel.open_process(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={"RESTIC_REPOSITORY": repository.url, "GOMAXPROCS": "2"},
            cwd="/",
            start_new_session=True,
        )
    except OSError as error:
        raise FailedError(WHAT, why=f"cannot start restic: {error.strerror}") from error
    stdout, stderr = process.stdout, process.stderr
    assert stdout is not None and stderr is not None
    errors, has_ended = bytearray(), trio.Event()

    async def read_errors() -> None:
        async for chunk in stderr:
            errors.extend(chunk)
            del errors[:-ERROR_BYTES_KEPT]
        await process.wait()
        has_ended.set()

    async def chunks() -> AsyncGenerator[bytes]:
        while True:
            with trio.move_on_after(IDLE_S) as idle:
                if not (chunk := await stdout.receive_some(CHUNK_BYTES)):
                    await has_ended.wait()
                    break
            if idle.cancelled_caught:
                raise DeadlineError(WHAT, why=f"restic sent nothing for {IDLE_S:g} s")
            yield bytes(chunk)
        if process.returncode:
            outcome = Outcome(bytes(errors).splitlines())
            outcome.status = process.returncode
            raise FailedError(WHAT, why=outcome.cause)

    try:
        async with background(read_errors), aclosing(chunks()) as stream:
            yield stream
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await stdout.aclose()
            await stderr.aclose()


async def empty_archive() -> AsyncGenerator[bytes]:
    yield bytes(RECORD_BYTES)
