"""Relays lock messages between the SQL processes of a follower and the leader (see `query.locking`).

The daemon does not decode them. It delivers a message only after this node has reached the sender's applied index, so a
transaction that gets a lock sees what the previous holder committed. Locks are lost when their tunnel closes: when the
link breaks, either process exits, or the leader or the node's role changes.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from math import inf

import trio

from consensus.ledger.ledger import Ledger
from mesh.added_fields import added
from mesh.backoff import Backoff
from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, FreecloudError, UnavailableError
from mesh.link.framing import PAYLOAD_BYTES_MAX
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import RemoteTunnel, Tunnel
from mesh.versioned import Codec, Limits
from query.channel.messages import AboutLocks, Closed, Decoder, KeeperAt, Passed, ReplicaRole, encode

logger = logging.getLogger(__name__)

LOCKS_KIND = "sql.locks"
CARRIED = Codec(Limits(total_bytes_max=257 * 1024))

OPEN_S = 3.0
FIRST_PAUSE_S, LAST_PAUSE_S = 0.05, 10.0
"""Before the same leader is tried again."""

HAND_OVER_S = 10.0
"""For this node to catch up with a message, and for its process to be started."""

SHARED_S = 0.05
"""How long a follower waits for the entries that the leader sends beside a message, before it requests them."""

SERIES_S = 0.025
"""If the leader's messages follow each other this closely, it gets a read lease, which saves followers a barrier."""

UNSENT_BYTES_MAX = 16 * 1024 * 1024
RECEIVED_BYTES_MAX = 64 * 1024


@CARRIED.message("locks.carried")
@dataclass(frozen=True, slots=True)
class Carried:
    """The envelope that carries a SQL lock message between a follower and the leader, length-prefixed on the wire.

    It includes the sender's applied Raft index, which the receiver must reach before it delivers the message.
    """

    applied: int  # by its sender
    payload: bytes
    has_lease: bool = added(30, False)  # the sender had a read lease, so `applied` is a read index


class _End:
    """This node's end of a stream of SQL lock messages to another node. It buffers them until the stream is open."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.scope = trio.CancelScope()
        self.is_known = False
        """To the process."""
        self.first_said_at = inf
        self.follower: NodeId | None = None
        """On the leader, the node at the other end."""
        self.shared = 0
        """The applied index up to which that node has been sent the log."""
        self._idle: RemoteTunnel | None = None  # the tunnel, while the sending task has nothing to do
        self._unsent = bytearray()
        self._has_unsent = trio.Event()

    def put(self, said: bytes) -> None:
        if self.first_said_at == inf:
            self.first_said_at = trio.current_time()
        if len(self._unsent) > UNSENT_BYTES_MAX:
            self.scope.cancel()
        else:
            self._unsent += said

    def flush(self) -> None:
        """Send the buffered messages, directly if possible: waking the sending task costs more than sending."""
        tunnel = self._idle if len(self._unsent) <= PAYLOAD_BYTES_MAX else None
        if self._unsent and tunnel is not None and (link := tunnel.queue(bytes(self._unsent))) is not None:
            self._unsent.clear()
            link.wake()
        elif self._unsent:
            self._has_unsent.set()

    async def send(self, tunnel: Tunnel) -> None:
        while True:
            self._idle = tunnel if isinstance(tunnel, RemoteTunnel) else None
            try:
                await self._has_unsent.wait()
            finally:
                self._idle = None
            unsent, self._unsent, self._has_unsent = self._unsent, bytearray(), trio.Event()
            await tunnel.send_all(bytes(unsent))


class LockTunnels:
    """One node's tunnels for SQL lock messages: to the leader or, on the leader, from the other nodes."""

    def __init__(self, me: NodeId, ledger: Ledger, peers: Peers, server: RpcServer) -> None:
        self._me, self._ledger, self._peers = me, ledger, peers
        self._numbers = count(1)
        self._ends: dict[int, _End] = {}
        self._say: Callable[[AboutLocks], None] | None = None
        self._started = trio.Event()
        self._is_replica = False  # as the process knows it
        self._unleased_at = self._lease_asked_at = -inf
        self.wanted = trio.Event()
        """Another node asks for a lock, and there is no process."""
        server.register_tunnel(LOCKS_KIND, Role.TRUSTED, self._serve)

    def take(self, *messages: Passed | Closed) -> None:
        """Relay the process's messages. Those for a closed tunnel are dropped; the process is about to learn of it."""
        has_lease = self._ledger.leader == self._me and self._check_lease()
        applied, used = self._ledger.state.applied, set()
        for said in messages:
            if (end := self._ends.get(said.tunnel)) is None:
                continue
            if isinstance(said, Closed):
                end.scope.cancel()
            else:
                end.put(encode(Carried(applied, said.payload, has_lease), CARRIED))
                used.add(end)
        with self._peers.batch:
            for end in used:
                if end.follower is not None and end.shared < applied:
                    end.shared = applied
                    self._ledger.share_commit(end.follower)
                end.flush()

    def _check_lease(self) -> bool:
        """Return whether this leader has a read lease. If not, request one for a series of messages."""
        if self._ledger.has_lease():
            return True
        now = trio.current_time()
        if self._lease_asked_at + SERIES_S < now < self._unleased_at + SERIES_S:
            self._lease_asked_at = now
            self._ledger.try_read_barrier(lambda is_confirmed: None)  # only the lease is wanted
        self._unleased_at = now
        return False

    async def run(self, say: Callable[[AboutLocks], None]) -> None:
        """For one life of the process: tell it where the locks are kept, whenever that changes."""
        self._say, self._is_replica = say, False
        self._tell_role()
        self._started.set()
        try:
            while True:
                leader, is_part_time = self._ledger.leader, self._is_part_time()
                async with trio.open_nursery() as nursery:
                    if leader is None or leader == self._me:
                        say(KeeperAt(0, leader is not None, is_part_time))
                    else:
                        nursery.start_soon(self._reach, leader, say, is_part_time)
                    await self._wait_replaced(leader, is_part_time)
                    nursery.cancel_scope.cancel()
        finally:
            self._say, self._started, self.wanted = None, trio.Event(), trio.Event()
            for end in self._ends.values():
                if end.is_known:
                    end.scope.cancel()

    async def _wait_replaced(self, leader: NodeId | None, is_part_time: bool = False) -> None:
        """While nobody leads the locks stay where they are: the same node may lead again."""
        async with self._ledger.watch() as changes:
            while self._ledger.leader in (leader, None):
                if leader != self._me and self._is_part_time() != is_part_time:
                    return
                self._tell_role()
                await changes.receive()

    def _is_part_time(self) -> bool:
        member = self._ledger.state.members.get(self._me)
        return member is not None and member.is_part_time

    def _tell_role(self) -> None:
        is_replica = self._ledger.configuration.includes(self._me)
        if self._say is not None and is_replica != self._is_replica:
            self._say(ReplicaRole(is_replica))
            self._is_replica = is_replica

    async def _reach(self, leader: NodeId, say: Callable[[AboutLocks], None], is_part_time: bool) -> None:
        """Have a tunnel to the leader. While there is none, the process keeps its own locks instead of waiting."""
        pause_s, has_failed, backoff = 0.0, False, Backoff(FIRST_PAUSE_S, LAST_PAUSE_S)
        while True:
            with self._end() as end:
                if not has_failed:
                    say(KeeperAt(end.number, is_part_time=is_part_time))
                await trio.sleep(pause_s)
                deadline = trio.current_time() + OPEN_S
                try:
                    tunnel = await self._peers.open_tunnel(leader, LOCKS_KIND, b"", deadline=deadline)
                except FreecloudError as error:
                    if not has_failed:
                        logger.info("SQL locks temporarily apply only within this node: %s", error)
                        say(KeeperAt(0, is_part_time=is_part_time))
                    pause_s, has_failed = backoff.failed(), True
                    continue
                if has_failed:
                    say(KeeperAt(end.number, is_part_time=is_part_time))
                backoff.reset()
                pause_s, has_failed = backoff.failed(), False
                await self._carry(end, tunnel)
            if not end.is_known and trio.current_time() - end.first_said_at > HAND_OVER_S / 2:
                logger.info(
                    "SQL locks temporarily apply only within this node: the leader's database process is not responding"
                )
                say(KeeperAt(0, is_part_time=is_part_time))
                backoff.skip_to_max()
                pause_s, has_failed = backoff.failed(), True

    async def _serve(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        if self._ledger.leader != self._me:
            raise UnavailableError("this node is not the leader")
        with self._end() as end:
            end.follower = caller.node_id
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._carry, end, tunnel)
                    await self._wait_replaced(self._me)
                    end.scope.cancel()
            finally:
                if self._say is not None:
                    self._say(Closed(end.number))

    @contextmanager
    def _end(self) -> Iterator[_End]:
        end = _End(next(self._numbers))
        self._ends[end.number] = end
        try:
            with end.scope:
                yield end
        finally:
            del self._ends[end.number]

    async def _carry(self, end: _End, tunnel: Tunnel) -> None:
        """Both ways, until one of them ends."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(end.send, tunnel)
                decoder = Decoder[Carried](CARRIED)
                receive: Callable[[int], Awaitable[bytes]] = tunnel.receive_some
                if isinstance(tunnel, RemoteTunnel):
                    receive = partial(tunnel.receive_declined, partial(self._hand_over_now, end, decoder))
                while received := await receive(RECEIVED_BYTES_MAX):
                    for carried in decoder.feed(received):
                        await self._hand_over(end, carried)
                nursery.cancel_scope.cancel()
        except* (FreecloudError, trio.BrokenResourceError, trio.ClosedResourceError) as errors:
            logger.info("SQL locks shared with another node were lost: %s", errors.exceptions[0])
        finally:
            end.scope.cancel()
            with trio.CancelScope(shield=True):  # it waits for nobody
                await tunnel.aclose()

    def _hand_over_now(self, end: _End, decoder: Decoder[Carried], received: bytes) -> bool:
        """Deliver whole messages in the link's callback. Return False, and deliver none, if the task has to."""
        if self._say is None or not decoder.is_empty or end.scope.cancel_called:
            return False
        own = Decoder[Carried](CARRIED)
        try:
            messages = list(own.feed(received))
        except FreecloudError:  # the task will meet the same error
            return False
        if not own.is_empty or not all(map(self._has_applied, messages)):
            return False
        for carried in messages:
            end.is_known = True
            self._say(Passed(end.number, carried.payload, carried.has_lease))
        return True

    def _has_applied(self, carried: Carried) -> bool:
        return self._ledger.state.applied >= carried.applied and self._ledger.state.is_in_sync

    async def _hand_over(self, end: _End, carried: Carried) -> None:
        deadline = trio.current_time() + HAND_OVER_S
        if not self._has_applied(carried) and self._is_replica:
            with trio.move_on_after(SHARED_S):
                await self._ledger.wait_index(carried.applied, deadline=deadline)
        if not self._has_applied(carried):
            await self._ledger.read_barrier(deadline=deadline)  # who only waits is told with the next heartbeat
        if self._say is None:
            self.wanted.set()
            with trio.move_on_at(deadline):
                await self._started.wait()
        if self._say is None:
            raise DeadlineError("timed out starting the database process")
        end.is_known = True
        self._say(Passed(end.number, carried.payload, carried.has_lease))
