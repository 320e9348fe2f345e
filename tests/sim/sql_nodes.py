"""Real SQL sessions and lock tunnels on the simulator's Raft group, network and clock.

`SqlNode` is a double for the I/O between them: the daemon's ledger, its links, and the channel to the SQL process.
"""

from contextlib import asynccontextmanager, nullcontext
from functools import partial
from math import inf
from types import SimpleNamespace

import trio
import trio.testing

from consensus.ledger.ledger_entries import ForPart
from daemon.sql.lock_tunnels import LockTunnels
from mesh.errors import FreecloudError
from mesh.loop.future import OneShotFuture
from query.channel.node_access import RENEWED_S
from query.locking.tunnels import TunnelEnds
from query.session.sessions import Sessions
from query.store.entries import PART
from tests.sim.identities import node_id
from tests.standalone_store import StandaloneStore

STEP_S = 0.001


class DelayedTunnel:
    """One end of an ordered byte stream with the network's delay."""

    def __init__(self, mesh):
        self._mesh, self.other = mesh, None
        self._put, self._arrived = trio.open_memory_channel(inf)

    async def send_all(self, payload):
        self._mesh.agenda.after(self._mesh.network.options.delay_min_s, self.other._put.send_nowait, payload)

    async def receive_some(self, bytes_max):
        return await self._arrived.receive()

    async def aclose(self):
        await self.send_all(b"")


class SqlNode(StandaloneStore):
    """A simulated node as sessions and lock tunnels see it. Its file gets the entries that the node applies."""

    batch = nullcontext()

    def __init__(self, mesh, name, folder, nodes, nursery):
        super().__init__(folder)
        self._mesh, self._node, self._nodes, self._nursery = mesh, mesh.nodes[name], nodes, nursery
        self._seat, self._results, self._is_confirmed, self._id = self._node.agreeing, {}, False, node_id(name)
        self.leader, self.configuration = self._seat.group.leader, self._seat.group.configuration
        self.barriers = self.proposals = 0
        tables = self._seat.parts[PART]
        tables.run = partial(self._apply_to_both, tables.run)
        self.sessions = Sessions(self)
        self.tunnels = LockTunnels(self._id, self, self, self)
        nursery.start_soon(self.tunnels.run, TunnelEnds(self.sessions.locks, self, self.tunnels.take).take)

    def _apply_to_both(self, run, payload, context):
        result = run(payload, context)
        try:
            self._results[context.index] = self.apply(payload)
        except FreecloudError as error:
            self._results[context.index] = error
        return result

    # --- for sessions -------------------------------------------------------------------------------------------

    def is_newest(self):
        return self._is_confirmed or self.has_lease()

    def has_lease(self):
        if 0 < self._seat.group.lease_until - self._seat.now() < RENEWED_S:
            self._seat.read(lambda is_ready: None)
        return self._seat.has_lease()

    def read_soon(self, read, *, deadline, tell):
        def finish(is_ready):
            assert is_ready, "the mesh has no faults"
            self._is_confirmed = True
            read()
            self._is_confirmed = False
            tell(None)

        self.barriers += 1
        self._seat.read(partial(self._mesh.agenda.after, 0, finish), is_direct=self._id != self.leader)

    async def read_barrier(self, *, deadline):
        passed = OneShotFuture()
        self.read_soon(lambda: None, deadline=deadline, tell=passed.set_result)
        await passed.wait()

    def propose_soon(self, entry, *, deadline, tell, is_blind=False):
        async def tell_when_applied(answer):
            await self.wait_index(answer.revision, deadline=deadline)
            tell(self._results[answer.revision])

        self.proposals += 1
        self._node.propose(ForPart(PART, entry), 5, partial(self._nursery.start_soon, tell_when_applied))
        return True

    async def propose(self, entry, *, deadline, takes_long=False):
        result = OneShotFuture()
        self.propose_soon(entry, deadline=deadline, tell=result.set_result)
        if isinstance(await result.wait(), FreecloudError):
            raise result.result
        return result.result

    # --- for lock tunnels ---------------------------------------------------------------------------------------

    @property
    def state(self):
        state = self._seat.state
        return SimpleNamespace(applied=state.applied, is_in_sync=state.is_in_sync, members=state.members)

    @asynccontextmanager
    async def watch(self):
        yield SimpleNamespace(receive=trio.sleep_forever)

    async def wait_index(self, index, *, deadline):
        while self._seat.state.applied < index:  # noqa: ASYNC110 (the simulator has no events)
            await trio.sleep(STEP_S / 2)

    def try_read_barrier(self, on_done):
        self._seat.read(on_done, is_direct=True)

    def share_commit(self, reader):
        self._seat.group.share_commit(self._seat.now(), reader)
        self._seat.perform()

    def register_tunnel(self, kind, role, serve):
        self.serve = serve

    async def open_tunnel(self, leader, kind, header, *, deadline):
        mine, its = DelayedTunnel(self._mesh), DelayedTunnel(self._mesh)
        mine.other, its.other = its, mine
        self._nursery.start_soon(self._nodes[leader].serve, SimpleNamespace(node_id=self._id), header, its)
        return mine


def run_with_sql(mesh, folder, test):
    """Run `await test(nodes)`, with a `SqlNode` for each name. Time passes only while all tasks and threads wait."""
    clock = trio.testing.MockClock()

    async def pass_time():
        while True:
            await trio.testing.wait_all_tasks_blocked()
            if trio.testing.active_thread_count():
                await trio.testing.wait_all_threads_completed()
            else:
                mesh.run_for(STEP_S)
                clock.jump(STEP_S)

    async def main():
        by_id = {}
        async with trio.open_nursery() as nursery:
            for name in mesh.nodes:
                by_id[node_id(name)] = SqlNode(mesh, name, folder / name, by_id, nursery)
            nursery.start_soon(pass_time)
            with trio.fail_after(60):
                await test({name: by_id[node_id(name)] for name in mesh.nodes})
            nursery.cancel_scope.cancel()

    trio.run(main, clock=clock)
