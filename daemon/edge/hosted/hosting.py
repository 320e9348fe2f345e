"""Extra behaviour of a node in a provider's container: reporting its initial peers, and yielding to a replacement."""

from __future__ import annotations

from daemon.config.home import Home, NameListFile
from daemon.edge.hosted import LIST_FILE
from daemon.edge.hosted.variables import decode_members
from daemon.edge.untrusted.peers import STARTED_WITH, AskStartedWith, StartedWith
from daemon.local.ready import say
from mesh.rpc.server import Caller, RpcServer


class Hosting:
    """The extra behaviour of a node that runs in a hosting provider's container.

    It reports which trusted members it was configured with, and stops dialling them once another container has
    connected as the same node.
    """

    def __init__(self, home: Home, server: RpcServer) -> None:
        listed = decode_members("".join(NameListFile(home.root / LIST_FILE).read()))
        self._started_with = StartedWith(tuple(member.node_id for member in listed.members))
        self.is_replaced = self._was_asked = False
        server.register(STARTED_WITH, self._answer)

    def to_dial(self, addresses: tuple[str, ...]) -> tuple[str, ...]:
        """Return a member's addresses, or none once this start was replaced."""
        return () if self.is_replaced else addresses

    def note_replaced(self) -> None:
        """Stop dialling. The provider ends one of two overlapping starts, and would restart one that exits."""
        if not self.is_replaced:
            say("another start of this node has connected to the mesh; this one keeps running and stops dialling")
        self.is_replaced = True

    async def _answer(self, caller: Caller, request: AskStartedWith) -> StartedWith:
        if not self._was_asked:
            say("connected to the mesh")
        self._was_asked = True
        return self._started_with


def start_notice(name: str) -> str:
    """Return what a hosted node logs when it is ready."""
    return (
        f"this is hosted node {name}; it waits for a trusted node to connect to its public URL "
        f"(if none does, run `freecloud nodes why {name}` on one)"
    )
