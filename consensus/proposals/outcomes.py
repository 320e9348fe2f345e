"""Converts the outcome of a proposal into the caller's result: the applied index, or a user-facing error."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from consensus.ledger.ledger_entries import Done, Refused
from consensus.ledger.records import Member
from consensus.proposals.proposer import Decided, Expired, Outcome, Rejected, Unknown
from consensus.proposals.refusal_texts import error_of, plain
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, NoQuorumError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class Committed:
    """A change applied at `index`. `detail` is the state machine's result, such as a name or a replica id."""

    index: int
    detail: str


@dataclass(frozen=True, slots=True)
class Quorum:
    """This node's view of the quorum: the voters, which of them it reaches, and whether there is a leader."""

    voters: tuple[NodeId, ...]
    reached: tuple[NodeId, ...]  # those that answer this node directly, itself included
    has_leader: bool
    leader_known_indirectly: bool  # the leader is known only through other nodes, and is not directly reachable

    @property
    def needed(self) -> int:
        return len(self.voters) // 2 + 1

    def text(self, members: Mapping[NodeId, Member]) -> str:
        """Describe which voters are reachable and how many are needed, for error messages."""

        def names(node_ids: Iterable[NodeId]) -> str:
            return ", ".join(sorted(members[each].name if each in members else each for each in node_ids))

        silent = names(set(self.voters) - set(self.reached))
        details = "; ".join(filter(None, (names(self.reached), f"no response from {silent}" if silent else "")))
        leaderless = ", but no leader is elected" if len(self.reached) >= self.needed and not self.has_leader else ""
        return f"{len(self.reached)} of {len(self.voters)} voters reached ({details}), {self.needed} needed{leaderless}"


def committed(outcome: Outcome, quorum: Callable[[], str]) -> Committed:
    """Return a successful proposal's index and result, or raise the error that matches its outcome.

    Args:
        outcome: The proposal's outcome.
        quorum: Returns the current `Quorum.text`, for error messages.

    Raises:
        FreecloudError: See `Ledger.propose`.
    """
    match outcome:
        case Decided(index=index, result=Done(detail=detail)):
            return Committed(index, detail)
        case Decided(result=Refused() as refused):
            raise error_of(refused)
        case Expired(leader=None, reason=reason):
            raise no_quorum(quorum(), reason)
        case Expired(reason=reason):
            raise UnavailableError("the leader is not accepting changes", why=plain(reason), hint="nothing was changed")
        case Unknown(reason=reason):
            raise OutcomeUnknown(
                "the change was sent and its answer was lost: it may or may not have happened",
                why=f"{reason}; {quorum()}",
                hint="check whether it was applied before you retry",
            )
        case Rejected(reason=reason):
            raise ExhaustedError("the change is too large for the Raft log", why=reason, code="limit.entry")
    raise AssertionError(f"no such outcome: {outcome}")


def unanswered_read(quorum: Quorum, members: Mapping[NodeId, Member], *, is_full: bool) -> NoQuorumError:
    """Build the error for a read that could not catch up with a leader. `is_full` is about this node's disk."""
    if is_full and len(quorum.reached) >= quorum.needed:
        return NoQuorumError(
            "this node's disk is full",
            why="it cannot store the latest changes, so it cannot read current data",
            hint="free some disk space on this node (see `freecloud disk`), or use another node",
        )
    return no_quorum(quorum.text(members), "no leader responded in time")


def no_quorum(quorum: str, reason: str) -> NoQuorumError:
    """Build the no-quorum error, which names the unreachable voters."""
    hint = (
        "nothing was changed; running apps are not affected; if a node has a new address, run "
        "`freecloud nodes reach NAME HOST:PORT`; if the silent nodes have failed, run `freecloud recover`"
    )
    return NoQuorumError(f"no quorum: {quorum}", why=reason, hint=hint)
