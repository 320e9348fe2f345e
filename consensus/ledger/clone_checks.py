"""Lets Raft reject a cloned or outdated copy of a node, using each member's last start in the cluster state."""

from __future__ import annotations

from consensus.ledger.ledger_entries import LEDGER, Admit, Proposal
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, Member
from consensus.log.log_mirror import LogMirror
from consensus.raft.messages import EntryKind, ReplicaMark
from consensus.replica.group_effects import Fenced, PeerFact, PeerFacts, StateMachine
from consensus.replica.pull import NEWER
from mesh.errors import FencedError
from mesh.names import NodeId


def mark_of(node_id: NodeId, boot: BootMark, follows: tuple[BootMark, ...] = ()) -> ReplicaMark:
    """Return the sender identity for a node's Raft messages: its id, log store and current process start.

    It also lists the node's earlier starts, from which peers detect a disk that was rolled back.
    """
    chain = tuple((mark.counter, mark.nonce) for mark in follows if mark.store_id == boot.store_id)
    return ReplicaMark(node_id, boot.store_id, boot.counter, boot.nonce, chain)


def peer_facts(machine: StateMachine) -> PeerFacts:
    """Return a lookup of each member's recorded log store and latest start, with which Raft rejects clones."""
    assert isinstance(machine, LedgerState), "only the ledger knows members"

    made: dict[NodeId, tuple[Member, PeerFact]] = {}  # cached: looked up after each entry, and rarely changes

    def fact_of(node_id: NodeId) -> PeerFact | None:
        member = machine.members.get(node_id)
        if member is None:
            return None
        known = made.get(node_id)
        if known is None or known[0] is not member:
            fact = PeerFact(mark_of(node_id, member.boot), may_vote=not member.relearn)
            known = made[node_id] = (member, fact)
        return known[1]

    return fact_of


class CloneGuard:
    """Keeps this node out of Raft while its state directory is suspected to be a copy.

    A copy lacks its original's later votes and entries, so it only pulls the log. This ends when the mesh makes it
    resync, when the operator recovers the mesh from it, or at once if it is the only member.
    """

    def __init__(self, me: NodeId, *, is_suspected: bool) -> None:
        self._me = me
        self.is_suspected = is_suspected

    def accept_if_alone(self, state: LedgerState, log: LogMirror) -> None:
        """End the suspicion if the Raft log names no other member, as after a mesh of one node was moved.

        Such a copy has nobody to catch up from. It also cannot disturb nodes that joined its original later, because
        it lacks their keys and so never links with them. Entries that are not applied yet count too.
        """
        if not self.is_suspected or state.active_members().keys() != {self._me}:
            return
        unapplied = (entry for entry in log.entries(state.applied + 1, log.last) if entry.kind is EntryKind.NORMAL)
        self.is_suspected = any(isinstance(LEDGER.decode(entry.payload, Proposal).entry, Admit) for entry in unapplied)

    def peer_facts(self, machine: StateMachine) -> PeerFacts:
        """Return the function with which Raft looks up each member's identity and right to vote.

        It denies this node the vote while the node is suspected to be a clone.
        """
        known = peer_facts(machine)

        def fact_of(node_id: NodeId) -> PeerFact | None:
            if node_id != self._me or not self.is_suspected:
                return known(node_id)
            return PeerFact(ReplicaMark(node_id, b"", 0, b""), may_vote=False, is_copy=True)  # matches no store

        return fact_of


def fenced_error(event: Fenced) -> FencedError:
    """Return the error for a node that is shut out of Raft because a clone replaced it or its log diverged.

    `fenced.clone` and `fenced.newer` stop the node, and `fenced.diverged` makes it resync.
    """
    if event.is_newer:
        return FencedError(
            "this node has stopped, because it has acknowledged changes that the main node has lost",
            why=f"{event.why}; this node's data is unchanged",
            hint="to continue from this node's data, stop the main node, start this one and run `freecloud recover` "
            "here, or `freecloud nodes replace` if this node has a quorum by itself; to give that data up, run "
            "`freecloud nodes replace` with this node's name on the main node",
            code=NEWER,
        )
    if event.is_replaced:
        return FencedError(
            "another copy of this node has taken its place",
            why=event.why,
            hint="run each state directory on one machine only: delete the copy, or join with an empty directory",
            code="fenced.clone",
        )
    return FencedError(
        "this node's Raft state has diverged from the mesh",
        why=event.why,
        hint="the state is moved to lost+found, and the node resyncs from the other nodes",
        code="fenced.diverged",
    )
