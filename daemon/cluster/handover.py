"""A voter leaves the voters before its key is refused, where the others could not decide that without it.

Of two voters both have to agree on the next configuration: whoever removed one at once would leave the other without a
quorum for ever. Whoever leads cannot leave the voters, so it is asked to hand over first.
"""

from __future__ import annotations

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ChangeMember
from consensus.ledger.records import Member
from daemon.base.changes import ChangeSignal
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, UnavailableError
from mesh.names import Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

SUCCESSION = Codec()

ASK_AGAIN_S = 0.5
"""A leader that could not hand over may be able to a moment later, and nobody is told of that."""


@SUCCESSION.message("succession.hand-over")
@dataclass(frozen=True, slots=True)
class HandOver:
    """Have another voter lead."""


@SUCCESSION.message("succession.handed-over")
@dataclass(frozen=True, slots=True)
class HandedOver:
    leader: str


HAND_OVER = Method(
    "ledger.hand-over", HandOver, HandedOver, SUCCESSION, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


class VoterHandover:
    """Takes one member out of the voters, from any node."""

    def __init__(self, ledger: Ledger, peers: Peers, server: RpcServer, pulse: ChangeSignal) -> None:
        self._ledger = ledger
        self._peers = peers
        self._pulse = pulse
        server.register(HAND_OVER, self._serve)

    async def retire(self, member: Member, *, deadline: float) -> None:
        """Drain this other member, and return when it is no voter any more.

        Raises:
            UnavailableError: It still is one; it goes on draining.
            NoQuorumError: Nothing was changed.
        """
        drain = ChangeMember(member.node_id, None, None, True, None, None, 0, None, None)
        await self._ledger.propose(drain, deadline=deadline)
        why = "timed out changing the voters"
        with trio.move_on_at(deadline):
            while member.node_id in self._ledger.quorum().voters:
                seen = self._pulse.count
                if self._ledger.leader == member.node_id:
                    try:
                        await self._peers.call(member.node_id, HAND_OVER, HandOver(), deadline=deadline)
                    except FreecloudError as error:
                        why = str(error)
                with trio.move_on_after(ASK_AGAIN_S):
                    await self._pulse.wait_after(seen)
            return
        raise UnavailableError(
            f"cannot remove {member.name} yet: it is still a voter",
            why=why,
            hint=f"the node is draining; try again, or cancel with `freecloud nodes drain {member.name} --off`",
        )

    async def _serve(self, caller: Caller, request: HandOver) -> HandedOver:
        return HandedOver(await self._ledger.transfer_leadership(deadline=caller.deadline))
