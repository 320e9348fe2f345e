"""Demotes a voter before it is removed from the mesh, when the other voters would have no quorum without it.

With two voters, both must commit the next configuration, so revoking one's key first would leave the other permanently
without a quorum. A leader cannot be demoted, so it is first asked to transfer leadership.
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

HANDOVER = Codec()

RETRY_S = 0.5
"""The retry interval for a leadership transfer. No event signals when a failed transfer becomes possible."""


@HANDOVER.message("succession.hand-over")
@dataclass(frozen=True, slots=True)
class HandOver:
    """A request that the leader transfer leadership to another voter."""


@HANDOVER.message("succession.handed-over")
@dataclass(frozen=True, slots=True)
class HandedOver:
    leader: str


HAND_OVER = Method(
    "ledger.hand-over", HandOver, HandedOver, HANDOVER, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


class VoterHandover:
    """Removes a member from the Raft voters, transferring leadership first if needed. It works from any node."""

    def __init__(self, ledger: Ledger, peers: Peers, server: RpcServer, change_signal: ChangeSignal) -> None:
        self._ledger = ledger
        self._peers = peers
        self._change_signal = change_signal
        server.register(HAND_OVER, self._serve)

    async def demote(self, member: Member, *, deadline: float) -> None:
        """Drain another member, and wait until it is no longer a voter.

        Raises:
            UnavailableError: The member is still a voter at the deadline; it keeps draining.
            NoQuorumError: Nothing was changed.
        """
        drain = ChangeMember(member.node_id, None, None, True, None, None, 0, None, None)
        await self._ledger.propose(drain, deadline=deadline)
        why = "timed out changing the voters"
        with trio.move_on_at(deadline):
            while member.node_id in self._ledger.quorum().voters:
                seen = self._change_signal.count
                if self._ledger.leader == member.node_id:
                    try:
                        await self._peers.call(member.node_id, HAND_OVER, HandOver(), deadline=deadline)
                    except FreecloudError as error:
                        why = str(error)
                with trio.move_on_after(RETRY_S):
                    await self._change_signal.wait_after(seen)
            return
        raise UnavailableError(
            f"cannot remove {member.name} yet: it is still a voter",
            why=why,
            hint=f"the node is draining; try again, or cancel with `freecloud nodes drain {member.name} --off`",
        )

    async def _serve(self, caller: Caller, request: HandOver) -> HandedOver:
        return HandedOver(await self._ledger.transfer_leadership(deadline=caller.deadline))
