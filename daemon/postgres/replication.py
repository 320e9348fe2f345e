"""Carries WAL and base backups between members.

A replica always connects to one loopback port of its daemon, which opens a tunnel to the member that it streams from. A
tunnel belongs to one epoch, and both nodes close it when the epoch changes.

PostgreSQL does not notice a primary that has gone back in time, as with a machine's snapshot, and would overwrite the
replica's WAL with another history. While there is no third copy, the daemons therefore compare the WAL first.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import closing
from math import inf

import trio

from consensus.ledger.features.postgres_records import PAIR_LEVEL
from consensus.ledger.features.replica_sets import Member
from daemon.base.clock import deadline_in
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.messages import REPLICATION_TUNNEL
from daemon.postgres.sessions import connect_port
from daemon.postgres.tunnels import carry_replica, carry_server
from daemon.replication.epochs import EpochScopes
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, RefusedError, UnavailableError
from mesh.http.reactor import Reactor, ReactorStream, open_reactor
from mesh.levels import GATE
from mesh.loop.accepting import accept_all
from mesh.names import NodeId
from mesh.rpc.tunnel import Tunnel
from scheduler.postgres.model import MESSAGES, duty_of
from scheduler.postgres.wal import WalDigest

CONNECTIONS_MAX = 8
OPEN_S, TRY_S, TRY_AGAIN_S = 8.0, 3.0, 0.05

NEWER = "postgres.newer-copy"

Admit = Callable[[int, Member], Awaitable[int]]
"""Prepares the server for a follower in an epoch, and returns its port."""


@MESSAGES.message("postgres.replicate")
@dataclass(frozen=True, slots=True)
class Replicate:
    """The header of a replication tunnel."""

    epoch: int
    member: str  # that receives the WAL
    wal: WalDigest | None = added(PAIR_LEVEL, None)  # that it has already


class Replication:
    """The replication connections of one member, in both directions."""

    def __init__(self, context: PostgresContext, member_id: str, directory: DataDirectory) -> None:
        self._context, self._id, self._directory = context, member_id, directory
        self.tunnels = EpochScopes()
        self._reactor: Reactor | None = None
        self.port = 0
        self.source: Member | None = None
        """The member that `port` leads to instead of the usual one, while this one is copied from it."""
        self.problem = ""
        """Why the last tunnel could not be opened."""
        self.newer_than = ""
        """The id of the member that has last refused a tunnel, because it lacks WAL that this one has."""

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Listen on `port`, and close the tunnels of earlier epochs, until cancelled."""

        def admit(_: trio.SocketListener, stream: trio.SocketStream) -> None:
            if len(self.tunnels) < CONNECTIONS_MAX:
                nursery.start_soon(self._carry, stream)
            else:
                stream.socket.close()

        wait = self._context.core.change_signal.reader()
        with trio.socket.from_stdlib_socket(socket.create_server(("127.0.0.1", 0))) as listening:
            self.port = listening.getsockname()[1]
            try:
                async with open_reactor() as self._reactor, trio.open_nursery() as nursery:
                    nursery.start_soon(accept_all, [trio.SocketListener(listening)], admit)
                    task_status.started()
                    while True:
                        await wait(inf)
                        if (server := self._context.server) is not None:
                            await self.tunnels.close_before(server.epoch)
            finally:
                self._reactor = None
                self.tunnels.cancel_all()

    async def serve(self, node: NodeId, header: bytes, tunnel: Tunnel, admit: Admit) -> None:
        """Join another member's tunnel to this member."""
        wanted, server = MESSAGES.decode(header, Replicate), self._context.server
        duty = None if server is None else duty_of(server, self._id)
        followers = () if duty is None or duty.epoch != wanted.epoch else duty.followers
        follower = next((each for each in followers if (each.id, each.node) == (wanted.member, node)), None)
        if follower is None:
            raise UnavailableError("the members do not agree on their roles yet")
        with self.tunnels.in_epoch(wanted.epoch):
            port = await admit(wanted.epoch, follower)
            if wanted.wal is not None and await trio.to_thread.run_sync(self._directory.wal.contradicts, wanted.wal):
                raise RefusedError("it lacks WAL that this copy has", code=NEWER)
            async with await connect_port(port) as connection:
                with closing(self._watch(connection)) as stream:
                    await carry_server(tunnel, stream)

    def _watch(self, connection: trio.SocketStream) -> ReactorStream:
        if self._reactor is None:
            raise UnavailableError("its PostgreSQL is stopping")
        try:
            return self._reactor.adopt(connection)
        except OSError as error:
            raise UnavailableError(f"cannot watch another connection: {error.strerror}") from error

    async def _carry(self, connection: trio.SocketStream) -> None:
        server = self._context.server
        duty = None if server is None else duty_of(server, self._id)
        async with connection:
            if duty is None or duty.upstream is None:
                return
            with self.tunnels.in_epoch(duty.epoch):
                if (tunnel := await self._open_tunnel(self.source or duty.upstream, duty.epoch)) is None:
                    return
                try:
                    with closing(self._watch(connection)) as stream:
                        await carry_replica(stream, tunnel)
                except UnavailableError as error:
                    self.problem = f"cannot replicate: {error.what}"
                finally:
                    await tunnel.aclose()

    async def _open_tunnel(self, source: Member, epoch: int) -> Tunnel | None:
        """Keep trying for a while, so that PostgreSQL does not log each attempt."""
        try:
            header = MESSAGES.encode(Replicate(epoch, self._id, await self._own_wal()))
        except (FreecloudError, OSError) as error:
            self.problem = f"cannot read its own WAL: {error}"
            return None
        peers, node = self._context.core.peers, source.node
        with trio.move_on_after(OPEN_S):
            while True:
                try:
                    tunnel = await peers.open_tunnel(node, REPLICATION_TUNNEL, header, deadline=deadline_in(TRY_S))
                except FreecloudError as error:
                    self.problem = f"cannot replicate from {self._context.name_of(node)}: {error.what}"
                    if error.stable_code == NEWER:
                        self.newer_than = source.id
                    await trio.sleep(TRY_S if error.stable_code == NEWER else TRY_AGAIN_S)
                else:
                    self.problem = self.newer_than = ""
                    return tunnel
        return None

    async def _own_wal(self) -> WalDigest | None:
        """Describe this member's WAL, if it is the only other complete copy."""
        server = self._context.require_server()
        others = [each.id for each in server.copies[1:]]
        if others != [self._id] or server.is_rejoining or self.source is not None or not GATE.allows(PAIR_LEVEL):
            return None
        return await trio.to_thread.run_sync(self._directory.wal.digest)
