"""This node's share of the replicated volumes: a driver for each of its members, and the leader's loop."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from math import inf

import trio

from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.messages import PROBLEM_CHARACTERS_MAX, STORE_MESSAGES, Follow
from daemon.apps.volumes.replication.departure import wait_for_hand_overs
from daemon.apps.volumes.replication.leader import lead
from daemon.apps.volumes.replication.member import MemberDriver
from daemon.apps.volumes.replication.primary import STREAM_WAIT_S, RunningPrimary
from daemon.apps.volumes.replication.reports import Watch
from daemon.apps.volumes.replication.restarts import Restarts
from daemon.apps.volumes.replication.tidying import StoreTidier
from daemon.cluster.member_status import observed
from mesh.errors import FreecloudError, UnavailableError
from mesh.names import NodeId
from mesh.rpc.tunnel import Tunnel
from scheduler.replication.volume_model import NodeReport
from scheduler.volumes.filesystem.probe import why_no_mount

DRAIN_S, HAND_OVER_S = 90.0, 18.0
"""The limits for the hand-overs of `down`, and of a daemon that a service manager kills after 30 s."""

STOP_S = 15.0
READ_AGAIN_S = 0.1
PROBE_EVERY_S = 10.0
START_CHECK_S = 0.01
ROUND_TRIPS_MAX = 32


class ReplicationNode:
    """The replicated volumes as one trusted node takes part in them."""

    def __init__(self, context: VolumeContext) -> None:
        self._context = context
        self.watch = Watch(context)
        self._drivers: dict[str, MemberDriver] = {}
        self._is_current = trio.Event()
        self._departure = ""
        self._is_stopped = False
        self._cannot_mount, self._probed_at = "", -inf

    async def run(self) -> None:
        context, wait, restarts = self._context, self._context.waiter(), Restarts()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._catch_up)
            nursery.start_soon(lead, context, restarts)
            nursery.start_soon(self.watch.run)
            nursery.start_soon(StoreTidier(context, self._has_driver).run)
            while True:
                states = {node: view.state for node, view in context.core.views.view().items()}
                restarts.see_gossip(states, trio.current_time())
                for app, replication in context.replications().items():
                    member = replication.member_on(context.me)
                    if member is not None and app not in self._drivers and not self._is_stopped:
                        self._drivers[app] = MemberDriver(context, app, member, self._is_current)
                        nursery.start_soon(self._drive, app)
                await wait(inf)

    async def _catch_up(self) -> None:
        while not self._is_current.is_set():
            try:
                await self._context.read_barrier()
            except FreecloudError:  # `status` reports a missing quorum
                await trio.sleep(READ_AGAIN_S)
            else:
                self._is_current.set()

    async def _drive(self, app: str) -> None:
        try:
            await self._drivers[app].run()
        finally:
            del self._drivers[app]
            self._context.core.change_signal.notify()

    def _has_driver(self, member_id: str) -> bool:
        return any(driver.member.id == member_id for driver in self._drivers.values())

    def report(self) -> NodeReport:
        core, now = self._context.core, trio.current_time()
        if now - self._probed_at >= PROBE_EVERY_S:
            self._cannot_mount, self._probed_at = why_no_mount()[:PROBLEM_CHARACTERS_MAX], now
        stores = [driver.report() for driver in self._drivers.values()]
        own = observed(core, self._context.me).record
        round_trips = ((node, core.peers.rtt_s(node)) for node in core.peers.nearest()[:ROUND_TRIPS_MAX])
        return NodeReport(
            tuple(replace(each, problem=each.problem[:PROBLEM_CHARACTERS_MAX]) for each in stores),
            is_disk_full=core.headroom.is_data_disk_full() or any(each.is_full for each in self._drivers.values()),
            cannot_mount=self._cannot_mount,
            cannot_mount_owners="" if own is None else own.why_no_containers[:PROBLEM_CHARACTERS_MAX],
            departure=self._departure,
            round_trips_ms=tuple((node, round(1000 * rtt_s)) for node, rtt_s in round_trips if rtt_s < inf),
        )

    def _primary(self, app: str) -> RunningPrimary | None:
        running = self._drivers[app].running if app in self._drivers else None
        return running if isinstance(running, RunningPrimary) else None

    async def serve_stream(self, node: NodeId, header: bytes, tunnel: Tunnel) -> None:
        """Join a follower's tunnel to the primary. One that is just starting needs it for its first barrier."""
        request = STORE_MESSAGES.decode(header, Follow)
        with trio.move_on_after(STREAM_WAIT_S):
            while self._primary(request.app) is None:  # noqa: ASYNC110 - a start has no signal
                await trio.sleep(START_CHECK_S)
        primary = self._primary(request.app)
        if primary is None or primary.status.member_id != request.primary:
            raise UnavailableError("its primary is not running")
        await primary.serve_stream(node, request, tunnel)

    async def drain(self, show: Callable[[str], Awaitable[None]]) -> None:
        """Wait for a bounded time until the primaries have left this node, which `down` has drained."""
        if apps := await wait_for_hand_overs(self._context, DRAIN_S, show):
            await show(f"the volumes of {', '.join(apps)} were not handed over")

    async def hand_over(self) -> None:
        """Ask the leader to move the primaries, because this node stops for longer than a restart."""
        context = self._context
        self._departure = f"{context.name_of(context.me)} is stopping"
        if apps := await wait_for_hand_overs(context, HAND_OVER_S):
            context.core.events.add("volume.failed", f"this node stops before it has handed over {', '.join(apps)}")

    async def prepare_restart(self) -> None:
        """Let the primaries outlive this daemon for as long as their apps do."""

        async def extend(app: str, primary: RunningPrimary) -> None:
            try:
                await primary.outlive_daemon()
            except FreecloudError as error:
                self._context.core.events.add("volume.failed", f"{app} may stop with this daemon: {error}")

        async with trio.open_nursery() as nursery:
            for app in self._drivers:
                if (primary := self._primary(app)) is not None:
                    nursery.start_soon(extend, app, primary)

    async def stop(self) -> None:
        """End all member processes, and start none again. The apps have ended."""
        self._is_stopped = True
        with trio.move_on_after(STOP_S):
            async with trio.open_nursery() as nursery:
                for driver in self._drivers.values():
                    nursery.start_soon(driver.close)
