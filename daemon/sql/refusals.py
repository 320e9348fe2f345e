"""Remembers what the built-in engine has last refused each app on this node, and reads that from other nodes."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

logger = logging.getLogger(__name__)

ROLES_MAX = 256
ASK_S = 5.0

MESSAGES = Codec()


@MESSAGES.message("sql.get-refusal")
@dataclass(frozen=True, slots=True)
class GetRefusal:
    role: str
    within_s: float  # older refusals do not count


@MESSAGES.message("sql.refusal")
@dataclass(frozen=True, slots=True)
class Refusal:
    text: str  # the error's message; "" if there was none


GET_REFUSAL = Method("sql.get-refusal", GetRefusal, Refusal, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class EngineRefusals:
    """The last refusal of each app's role; see `query.channel.refusals`. A restart of the node forgets them."""

    def __init__(self, me: NodeId, peers: Peers, server: RpcServer) -> None:
        self._me = me
        self._peers = peers
        self._last: dict[str, tuple[float, str]] = {}  # oldest first
        server.register(GET_REFUSAL, self._serve)

    def note(self, role: str, text: str) -> None:
        self._last.pop(role, None)
        self._last[role] = trio.current_time(), text
        if len(self._last) > ROLES_MAX:
            del self._last[next(iter(self._last))]

    async def find(self, role: str, since: float, nodes: Iterable[NodeId]) -> str:
        """Return an error that the role got on this node or one of these after a time of trio's clock, or ""."""
        found = [self._own(role, since)]

        async def ask(node: NodeId) -> None:
            now = trio.current_time()
            try:
                answer = await self._peers.call(node, GET_REFUSAL, GetRefusal(role, now - since), deadline=now + ASK_S)
            except FreecloudError as error:
                logger.warning("cannot ask node %s for the refused statements of %s: %s", node, role, error)
            else:
                found.append(answer.text)

        async with trio.open_nursery() as nursery:
            for node in () if found[0] else set(nodes) - {self._me}:
                nursery.start_soon(ask, node)
        return next(filter(None, found), "")

    def _own(self, role: str, since: float) -> str:
        at, text = self._last.get(role, (since, ""))
        return text if at >= since else ""

    async def _serve(self, caller: Caller, request: GetRefusal) -> Refusal:
        return Refusal(self._own(request.role, trio.current_time() - request.within_s))
