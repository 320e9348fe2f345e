"""Runs one tool, such as buildah or skopeo, under a shim, and passes on its output."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import trio
from trio.lowlevel import FdStream

from mesh.errors import DeadlineError
from scheduler.containers.model import ToolRun
from scheduler.containers.requirements import FOLDERS
from scheduler.runtimes.capacity import node_capacity
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEW_EVERY_S, RENEWAL_LIMIT_S, Launch, ResourceLimits, RunExit, Runtime
from scheduler.runtimes.streams import CommandStreams

LINE_BYTES_MAX = 4096
CHUNK_BYTES = 64 * 1024
MEMORY_BYTES_MIN = 256 << 20
FILE_BYTES_MAX = 1 << 50


def tool_limits() -> ResourceLimits:
    capacity = node_capacity()
    memory = max(MEMORY_BYTES_MIN, capacity.memory_bytes // 2 >> 20 << 20)
    return ResourceLimits(cpu=1.0, memory_bytes=memory, disk_bytes=FILE_BYTES_MAX, pids=1024, descriptors=4096)


def tool_launch(
    kind: ToolRun,
    argv: Sequence[str],
    folder: Path,
    readable: Sequence[Path],
    writable: Sequence[Path],
    environment: Mapping[str, str],
    local_ports: Sequence[int],
    limits: ResourceLimits,
) -> Launch:
    """Return the launch of a tool whose run folder is `folder`, and which works in `folder/work`."""
    work = folder / "work"
    defaults = {"PATH": ":".join(FOLDERS), "HOME": str(work), "TMPDIR": str(work), "LC_ALL": "C.UTF-8"}
    return Launch(
        replica_id=Path(argv[0]).name,
        run_id=folder.name,
        group=f"tool-{folder.name}",
        command=tuple(argv),
        environment={**defaults, **environment},
        work=work,
        run_folder=folder,
        log=folder / "shim.log",
        readable=tuple(readable),
        writable=tuple(writable),
        secrets_folder=None,
        limits=limits,
        exclusive=False,
        renewal_limit_s=RENEWAL_LIMIT_S,
        entitled=boottime(),
        local_ports=tuple(local_ports),
        memory_advice="it needs a node with more memory",
        container=kind,
        is_build=bool(kind.builds),
    )


async def run_tool(
    runtime: Runtime,
    launch: Launch,
    on_line: Callable[[str], object] | None,
    on_output: Callable[[bytes], object] | None,
    deadline: float,
) -> RunExit:
    """Run a launch to its end. If a callback raises, the tool is killed and the exception is raised as it is."""
    failures: list[Exception] = []

    async def relay(output: FdStream, take: Callable[[bytes], object]) -> None:
        try:
            while chunk := await streams.read(output, CHUNK_BYTES):
                take(chunk)
        except Exception as error:
            failures.append(error)
            limit.cancel()

    async def renew() -> None:
        while True:
            await trio.sleep(RENEW_EVERY_S)
            await run.renew(boottime())

    with closing(CommandStreams("")) as streams, trio.move_on_at(deadline) as limit:
        run = await runtime.start(replace(launch, stdio=streams.stdio), deadline=deadline)
        try:
            streams.release_child_ends()
            await streams.end_input()
            lines = [Lines(on_line), Lines(on_line)]
            async with trio.open_nursery() as renewing:
                renewing.start_soon(renew)
                async with trio.open_nursery() as relays:
                    relays.start_soon(relay, streams.outputs[0], on_output or lines[0].feed)
                    relays.start_soon(relay, streams.outputs[1], lines[1].feed)
                ended = await run.wait_exit()
                renewing.cancel_scope.cancel()
        finally:
            if run.facts.exit is None:
                with trio.CancelScope(shield=True):
                    await run.stop(0.0)
    if failures:
        raise failures[0]
    if limit.cancelled_caught:
        raise DeadlineError(f"{launch.replica_id} did not finish in time")
    for each in lines:
        each.finish()
    return ended


class Lines:
    """Splits a stream into lines of bounded length. A carriage return also ends a line, as in a progress bar."""

    def __init__(self, on_line: Callable[[str], object] | None) -> None:
        self._on_line = on_line
        self._rest = b""

    def feed(self, chunk: bytes) -> None:
        *lines, rest = (self._rest + chunk).replace(b"\r", b"\n").split(b"\n")
        whole = len(rest) - len(rest) % LINE_BYTES_MAX
        self._rest = rest[whole:]
        if self._on_line is not None:
            for line in (*lines, rest[:whole]):
                for at in range(0, len(line), LINE_BYTES_MAX):
                    self._on_line(line[at : at + LINE_BYTES_MAX].decode(errors="replace"))

    def finish(self) -> None:
        self.feed(b"\n")
