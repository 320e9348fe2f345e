"""What a proposer and the leader say to each other, and how a request becomes what is appended.

Three answers keep apart what the proposer has to keep apart: *applied*, *nothing happened*, *it may have happened*.
"""

from __future__ import annotations

from typing import Any, cast, get_args

import msgpack

from consensus.ledger.ledger_entries import LEDGER, Entry, Proposal, Result, decode_result
from consensus.raft.outputs import NotAllowed, Refusal
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UsageError
from mesh.names import NodeId
from mesh.versioned import SMALL_BYTES

NO_SESSION = b""
ENTRIES = frozenset(get_args(Entry))

# What each proposal begins with: all but its five fields, here four empty ones and none.
_PROPOSAL_HEAD = LEDGER.encode(Proposal(NodeId(""), b"", 0, 0, cast(Entry, None)))[: -len(b"\xa0\xc4\0\0\0\xc0")]
_PROPOSAL_BYTES_MAX = LEDGER.limits.total_bytes_max

REQUESTS_MAX = 128
REQUESTS_BYTES_MAX = 64 * 1024
"""Of what travels in one call; a larger one goes alone."""


@LEDGER.message("propose.request", version=2)
@dataclass(frozen=True, slots=True)
class ProposeRequest:
    """Apply this in this session, once. The same (session, sequence) always carries the same entry."""

    session_id: bytes
    sequence: int
    entry: bytes  # as `written` gives it: encoded where it was made, and by nobody on its way


@LEDGER.message("propose.requests")
@dataclass(frozen=True, slots=True)
class ProposeRequests:
    """What a node wants applied at one moment, each of them for itself."""

    requests: tuple[ProposeRequest, ...]


@LEDGER.message("propose.relayed", version=2)
@dataclass(frozen=True, slots=True)
class RelayedRequests:
    """Bring these to the leader for the one that asks, or take them for the proposer from the one that brings them."""

    proposer: NodeId
    requests: tuple[ProposeRequest, ...]


@LEDGER.message("propose.applied")
@dataclass(frozen=True, slots=True)
class Applied:
    index: int
    result: Result


@LEDGER.message("propose.not-taken")
@dataclass(frozen=True, slots=True)
class NotTaken:
    """Nothing happened. `leader` is who might take it; `for_good`: nobody will take it as it is."""

    leader: NodeId | None
    reason: str
    for_good: bool


@LEDGER.message("propose.lost")
@dataclass(frozen=True, slots=True)
class Lost:
    """It was appended, and leadership ended before it was applied: it may or may not have happened."""


Answer = Applied | NotTaken | Lost


@LEDGER.message("propose.answer")
@dataclass(frozen=True, slots=True)
class ProposeAnswer:
    answer: Answer


@LEDGER.message("propose.answers")
@dataclass(frozen=True, slots=True)
class ProposeAnswers:
    """To each request, in their order."""

    answers: tuple[Answer, ...]


def proposal_of(proposer: NodeId, request: ProposeRequest, time_ms: int) -> tuple[bytes, Proposal]:
    """What the leader appends for a request, and what each replica will read in it; the time is its own.

    The entry goes in as it was written. Whoever appended one that no replica can read would stop them all.

    Raises:
        ProtocolError: The entry is none that a replica could read.
        UpgradeNeeded: It is of a newer program.
    """
    entry: Any = LEDGER.decode(request.entry)
    if type(entry) not in ENTRIES:
        raise ProtocolError(f"a {type(entry).__name__} is no entry")
    session_id, sequence = request.session_id, request.sequence
    fields = msgpack.Packer(buf_size=SMALL_BYTES).pack((proposer, session_id, sequence, time_ms))
    payload = _PROPOSAL_HEAD + fields[1:] + request.entry
    if len(payload) > _PROPOSAL_BYTES_MAX:
        raise ProtocolError(
            f"an entry of {len(request.entry)} bytes", why="it exceeds the size limit of a Raft log entry"
        )
    return payload, Proposal(proposer, session_id, sequence, time_ms, entry)


def written(entry: Entry) -> bytes:
    """The entry as it travels and is appended.

    What is proposed must be readable again: an entry that no replica can decode would stop every one of them.

    Raises:
        UsageError: A number, text or list that is larger than what may be written, or text that is no Unicode.
    """
    try:
        payload = LEDGER.encode(entry)
        LEDGER.decode(payload)
    except (OverflowError, ValueError, ProtocolError) as error:
        raise UsageError(
            "cannot write this change to the cluster state", why=str(error), code="entry.unwritable"
        ) from error
    return payload


def not_taken(refusal: Refusal) -> NotTaken:
    """How a replica's "no" travels."""
    return NotTaken(refusal.leader, refusal.reason, isinstance(refusal, NotAllowed))


def settled_answer(index: int, result: bytes | None) -> Answer:
    """How a proposal's end travels."""
    return Lost() if result is None else Applied(index, decode_result(result))
