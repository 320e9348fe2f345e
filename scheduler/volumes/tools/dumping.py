"""Streams a snapshot as a tar archive. restic only reads the repository for this, so it needs no sandbox."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

import trio

from mesh.errors import DeadlineError, FailedError
from scheduler.volumes.repository import Repository
from scheduler.volumes.tools.model import Program
from scheduler.volumes.tools.worker.restic import OPTIONS, Outcome
from scheduler.volumes.tools.workers import CHUNK_BYTES, background

WHAT = "cannot read the snapshot"
IDLE_S = 600.0
ERROR_BYTES_KEPT = 16 * 1024
RECORD_BYTES = 10240


@asynccontextmanager
async def dump(restic: Program, repository: Repository, snapshot: str) -> AsyncIterator[AsyncIterator[bytes]]:
    """Run `restic dump` during the block. The stream raises a FreecloudError in place of its end if restic fails."""
    command = [
        str(restic.path),
        *OPTIONS,
        "--quiet",
        "--no-lock",
        "--no-cache",
        "dump",
        "--archive",
        "tar",
        snapshot,
        "/",
    ]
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

    async def chunks() -> AsyncGenerator[bytes, None]:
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


async def empty_archive() -> AsyncGenerator[bytes, None]:
    yield bytes(RECORD_BYTES)
