"""Runs a command that may wait in a replicated volume, where even SIGKILL does not end it until a standby answers."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress

import trio

KILLED_S = 1.0
"""The longest wait for a killed process. One that is still there makes no further system call."""


async def run_abandoning(
    command: Sequence[str], environment: Mapping[str, str], request: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Run a command and collect its output. Its standard input gets the request, and stays open until the end."""
    pipe = subprocess.PIPE
    process = await trio.lowlevel.open_process(
        list(command), stdin=pipe, stdout=pipe, stderr=pipe, env=environment, cwd="/"
    )
    stdin, stdout, stderr = process.stdin, process.stdout, process.stderr
    assert stdin is not None and stdout is not None and stderr is not None
    output, errors = bytearray(), bytearray()
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_collect, stdout, output)
            nursery.start_soon(_collect, stderr, errors)
            with suppress(trio.BrokenResourceError):  # it has ended, and its status tells why
                await stdin.send_all(request)
        return subprocess.CompletedProcess(command, await process.wait(), bytes(output), bytes(errors))
    finally:
        process.kill()
        with trio.move_on_after(KILLED_S, shield=True):
            for stream in (stdin, stdout, stderr):
                await stream.aclose()
            await process.wait()


async def _collect(stream: trio.abc.ReceiveStream, received: bytearray) -> None:
    async for chunk in stream:
        received += chunk
