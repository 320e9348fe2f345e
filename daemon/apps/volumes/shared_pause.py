"""Takes the snapshots of several apps, on any nodes, during one pause in which a checkpoint reads its other positions.

The node that takes the checkpoint opens a tunnel to the node of each app's volumes. Each step is one frame:

    the volumes' node       READY          PAUSED                 DONE with the number, or an error
    the checkpoint's node          PAUSE           RESUME  SAVE

An app resumes as soon as its tunnel breaks, and its shim resumes it if the daemon dies.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.volume_records import Reason
from daemon.apps.volumes.messages import MESSAGES, PAUSE_TUNNEL, TakeSnapshot
from daemon.base.clock import deadline_in
from daemon.base.frames import Frames
from mesh.errors import ConflictError, DeadlineError, FreecloudError, ProtocolError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.tunnel import Tunnel

if TYPE_CHECKING:
    from daemon.apps.volumes.snapshots import Pause, SharePause

READY, PAUSE, PAUSED, RESUME, SAVE, DONE = b"r", b"p", b"P", b"c", b"s", b"D"

OPEN_S = 15.0
PAUSE_S = 10.0
"""The apps that are paused wait this long for another one."""

WAIT_S_MAX = 3 * 3600.0
"""The longest wait of a volumes' node for the next step, while the others copy or save."""

SAVES_AT_ONCE = 3
"""Each takes a restic process."""


async def serve(tunnel: Tunnel, take: Callable[[SharePause], Awaitable[int]]) -> None:
    """Take one app's snapshot in step with the node at the other end."""
    steps = _Steps(tunnel)

    async def expect(step: bytes) -> None:
        with trio.move_on_after(WAIT_S_MAX):
            return await steps.expect(step)
        raise _broken()

    @asynccontextmanager
    async def share(pause: Pause) -> AsyncIterator[None]:
        await steps.send(READY)
        await expect(PAUSE)
        async with pause:
            await steps.send(PAUSED)
            yield
            await expect(RESUME)
        await expect(SAVE)

    with suppress(ConflictError), trio.move_on_after(2 * WAIT_S_MAX):  # the other node has left
        try:
            number = await take(share)
        except FreecloudError as error:
            await steps.send_error(error)
        else:
            await steps.send(DONE, str(number).encode())
        while True:  # closing first could discard the result
            await steps.receive()


async def snapshot_together(
    peers: Peers, nodes: Mapping[str, NodeId], reason: Reason, in_pause: Callable[[], Awaitable[None]], limit_s: float
) -> dict[str, int | FreecloudError]:
    """Return the number of each app's snapshot, or its error. One app that fails does not hold up the others.

    Args:
        nodes: The node of each app's volumes.
        in_pause: Is called once, while all apps are paused.
        limit_s: For the copy before the pause, and again for the upload after it.
    """
    results: dict[str, int | FreecloudError] = {}
    tunnels: dict[str, _Steps] = {}
    saving = trio.CapacityLimiter(SAVES_AT_ONCE)

    async def prepare(app: str) -> None:
        header = MESSAGES.encode(TakeSnapshot(app, reason.value))
        tunnel = await peers.open_tunnel(nodes[app], PAUSE_TUNNEL, header, deadline=deadline_in(OPEN_S))
        tunnels[app] = _Steps(tunnel)
        stack.push_async_callback(tunnels[app].close)
        await tunnels[app].expect(READY)

    async def pause(app: str) -> None:
        await tunnels[app].send(PAUSE)
        await tunnels[app].expect(PAUSED)

    async def save(app: str) -> None:
        await tunnels[app].send(RESUME)
        async with saving:
            await tunnels[app].send(SAVE)
            await tunnels[app].expect(DONE)

    async def attempt(step: Callable[[str], Awaitable[None]], app: str, step_s: float) -> None:
        try:
            with trio.move_on_after(step_s):
                await step(app)
                return
            results[app] = DeadlineError(f"it took longer than {step_s:g} s")
        except _Finished as finished:
            results[app] = finished.number
        except FreecloudError as error:
            results[app] = error
        if app in tunnels:
            await tunnels[app].close()

    async def for_all(step: Callable[[str], Awaitable[None]], step_s: float) -> None:
        async with trio.open_nursery() as nursery:
            for app in nodes.keys() - results.keys():
                nursery.start_soon(attempt, step, app, step_s)

    async with AsyncExitStack() as stack:
        await for_all(prepare, limit_s)
        await for_all(pause, PAUSE_S)
        await in_pause()
        await for_all(save, limit_s)
    return results


class _Finished(Exception):
    """The snapshot is recorded. This comes before READY if the app has no volume to save."""

    def __init__(self, number: int) -> None:
        self.number = number


class _Steps(Frames):
    """One end of the tunnel."""

    def __init__(self, tunnel: Tunnel) -> None:
        super().__init__(tunnel, _broken)

    async def expect(self, wanted: bytes) -> None:
        """Wait for a step. Raises `_Finished` for the result, and the other side's error."""
        step, payload = await self.receive()
        if step == DONE:
            raise _Finished(int(payload))
        if step != wanted:
            raise ProtocolError("unexpected step in the pause of a checkpoint")


def _broken() -> ConflictError:
    return ConflictError("the connection for the checkpoint's pause broke")
