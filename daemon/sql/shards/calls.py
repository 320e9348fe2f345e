"""Relays requests from a node's SQL process to the nodes that store the table shards it needs.

An incoming request starts this node's SQL process if it is not running. The daemon does not decode what it relays.
Every request can be repeated safely.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from pathlib import Path

import trio

from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, ExhaustedError, FreecloudError, OutcomeUnknown, ProtocolError, UnreachableError
from mesh.link.methods import Caller, CallType, Method
from mesh.link.priorities import Priority
from mesh.loop.future import OneShotFuture
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from mesh.versioned import Codec
from query.channel.endpoint import NodeChannel
from query.channel.messages import INSTANCE_PREFIX, AskHolder, Failure, HolderAnswer, failure_of

CALLS_MAX = 1024
CALL_S_MAX = 3600.0

SHARDS = Codec()


@SHARDS.message("shards.carried")
@dataclass(frozen=True, slots=True)
class Carried:
    """An encoded request or reply about SQL shards (`query.shards.messages`), relayed between nodes as opaque bytes."""

    message: bytes


READ = Method("shards.read", Carried, Carried, SHARDS, Role.TRUSTED, Priority.BULK, CallType.UNARY)
POLL = Method("shards.poll", Carried, Carried, SHARDS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class ShardCalls:
    """Sends requests to the nodes and servers that store SQL shards, and passes incoming ones to the SQL process.

    That process stores this node's shards in `folder`, encrypted with `key`.
    """

    def __init__(self, me: NodeId, folder: Path, key: bytes, peers: Peers, server: RpcServer) -> None:
        self.me, self.folder, self.key, self._peers = me, folder, key, peers
        self._numbers = count(1)
        self._waiting: dict[int, OneShotFuture[HolderAnswer | Failure | None]] = {}
        self._send: Callable[[AskHolder], None] | None = None
        self._started = trio.Event()
        self._under_way = 0
        self.wanted = trio.Event()
        """Set when a request is waiting for the SQL process to start."""
        server.register(READ, self._serve_read)
        server.register(POLL, self._serve_poll)

    async def ask(self, holder: str, request: object, deadline: float) -> object:
        """Send a `HOLDER` message to a node or an attached instance, and return the response.

        Raises:
            UnavailableError: The holder was not reached in time.
            FreecloudError: The holder raised it.
        """
        from query.shards.messages import HOLDER, Poll

        return HOLDER.decode(await self._call(holder, HOLDER.encode(request), deadline, isinstance(request, Poll)))

    async def run(self, line: NodeChannel, prepare: Callable[[], bool]) -> None:
        """Serve one SQL process until it hangs up.

        Args:
            prepare: Makes all applied entries visible to the process; returns False if it reads a replaced store.
        """

        def send(call: AskHolder) -> None:
            if prepare():
                line.say(call)

        self._send = send
        self._started.set()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(line.run)
                async for message in line.heard():
                    if isinstance(message, AskHolder):
                        nursery.start_soon(self._relay, line, message)  # the process bounds their number
                    elif not isinstance(message, HolderAnswer | Failure):
                        break
                    elif (waiting := self._waiting.pop(message.number, None)) is not None:
                        waiting.set_result(message)
                nursery.cancel_scope.cancel()
        except* ProtocolError as errors:
            raise errors.exceptions[0] from None
        finally:
            self._send, self._started, self.wanted = None, trio.Event(), trio.Event()
            while self._waiting:
                self._waiting.popitem()[1].set_result(None)

    async def _relay(self, line: NodeChannel, call: AskHolder) -> None:
        deadline = trio.current_time() + min(call.seconds, CALL_S_MAX)
        try:
            line.say(HolderAnswer(call.number, await self._call(call.holder, call.request, deadline, call.is_poll)))
        except FreecloudError as error:
            line.say(failure_of(call.number, error))

    async def _call(self, holder: str, request: bytes, deadline: float, is_poll: bool) -> bytes:
        if holder == self.me or holder.startswith(INSTANCE_PREFIX):
            return await self._call_here(holder, request, deadline, is_poll)
        try:
            method = POLL if is_poll else READ
            return (await self._peers.call(NodeId(holder), method, Carried(request), deadline=deadline)).message
        except OutcomeUnknown as error:
            raise UnreachableError(f"the connection to shard holder {holder} was lost") from error

    async def _serve_read(self, caller: Caller, request: Carried) -> Carried:
        return Carried(await self._call_here(self.me, request.message, caller.deadline, is_poll=False))

    async def _serve_poll(self, caller: Caller, request: Carried) -> Carried:
        return Carried(await self._call_here(self.me, request.message, caller.deadline, is_poll=True))

    async def _call_here(self, holder: str, request: bytes, deadline: float, is_poll: bool) -> bytes:
        if self._under_way >= CALLS_MAX:
            what = "too many requests are waiting for this node's shards"
            raise ExhaustedError(what, why=f"the limit is {CALLS_MAX}", code="limit.calls")
        deadline = min(deadline, trio.current_time() + CALL_S_MAX)
        self._under_way += 1
        try:
            with trio.move_on_at(deadline):
                for _ in range(2):  # an idle process may end just as it is asked
                    answer = await self._exchange(holder, request, deadline, is_poll)
                    if isinstance(answer, Failure):
                        raise answer.error()
                    if answer is not None:
                        return answer.response
                raise UnreachableError(f"the database process exited while it served shard holder {holder}")
        finally:
            self._under_way -= 1
        raise DeadlineError(f"shard holder {holder} did not answer in time")

    async def _exchange(
        self, holder: str, request: bytes, deadline: float, is_poll: bool
    ) -> HolderAnswer | Failure | None:
        """Ask the SQL process once. Return None if it exits without an answer."""
        while self._send is None:
            self.wanted.set()
            await self._started.wait()
        number = next(self._numbers)
        waiting = self._waiting[number] = OneShotFuture[HolderAnswer | Failure | None]()
        try:
            self._send(AskHolder(number, deadline - trio.current_time(), holder, request, is_poll))
            return await waiting.wait()
        finally:
            self._waiting.pop(number, None)
