"""Each way in which a call comes over the wire, taken by hand: who means harm does not choose as `mesh.rpc.client`
does.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Any

from mesh.link.bulk_conn import BulkConnection, call_header, start_bulk
from mesh.link.link import Link
from mesh.link.methods import FAILURE, NO_TIMEOUT, CallType, Method, rebuilt
from mesh.link.priorities import Priority
from mesh.names import NodeId
from mesh.rpc.client import _send_large, _send_small
from mesh.security.tls import ALPN_BULK, TlsContexts, TlsStream
from mesh.transports.tcp import dial_tcp
from tests.unit.mesh.nodes import Node, soon

WAYS = ("question", "stream", "line")
"""Of those that are answered."""


@dataclass(frozen=True, slots=True)
class WaysIn:
    """A link and a line from one node to another."""

    link: Link
    line: BulkConnection

    async def ask(self, way: str, method: Method[Any, Any], request: bytes) -> str:
        """The code of the error that it is answered with; "" for none."""
        reply: bytes | memoryview | None
        if way == "line":
            await self.line.send(call_header(method.wire_name, NO_TIMEOUT), request)
            reply = await self.line.message(await self.line.next_length() or 0)
        else:
            reply = await (_send_small if way == "question" else _send_large)(self.link, method, request, soon())
        assert reply is not None
        return rebuilt(reply[1:]).stable_code if reply[:1] == FAILURE else ""


@asynccontextmanager
async def ways_in(node: Node, other: NodeId, address: str) -> AsyncIterator[WaysIn]:
    link = await node.peers._dialer.link_to(other, soon())
    # Once it has answered, the other end has the link in its table, and gives a line.
    await link.unary_calls.call(Priority.CONTROL, b"\7nothing", b"", NO_TIMEOUT)
    context = TlsContexts(node.identity, node.trust).dial(link.certificate, protocol=ALPN_BULK)
    tls = TlsStream(await dial_tcp(address), context, server_side=False)
    async with aclosing(await start_bulk(tls, link.certificate, node.boot_nonce)) as line:
        yield WaysIn(link, line)


def is_meant(way: str, method: Method[Any, Any]) -> bool:
    """Whether this method may come in this way at all."""
    if way == "stream":
        return method.call_type is not CallType.ONE_WAY
    return method.call_type is CallType.UNARY and (way == "question" or method.priority is Priority.BULK)
