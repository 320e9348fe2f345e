"""The messages between a proposer and the leader, and the encoding of a request as a log entry.

There are three replies: `Applied`, `NotTaken` (certainly not appended) and `Lost` (outcome unknown).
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

# The constant prefix of an encoded `Proposal`: encode an empty one and strip its five fields.
_PROPOSAL_HEAD = LEDGER.encode(Proposal(NodeId(""), b"", 0, 0, cast(Entry, None)))[: -len(b"\xa0\xc4\0\0\0\xc0")]
_PROPOSAL_BYTES_MAX = LEDGER.limits.total_bytes_max

REQUESTS_MAX = 128
REQUESTS_BYTES_MAX = 64 * 1024
"""Size limit of the requests batched into one RPC. A larger request is sent alone."""


@LEDGER.message("propose.request", version=2)
@dataclass(frozen=True, slots=True)
class ProposeRequest:
    """Asks the leader to apply an entry exactly once. A given (session, sequence) always carries the same entry."""

    session_id: bytes
    sequence: int
    entry: bytes  # encoded once by the proposer with `encode_entry`, and never re-encoded


@LEDGER.message("propose.requests")
@dataclass(frozen=True, slots=True)
class ProposeRequests:
    """A batch of independent proposals from one node."""

    requests: tuple[ProposeRequest, ...]


@LEDGER.message("propose.relayed", version=2)
@dataclass(frozen=True, slots=True)
class RelayedRequests:
    """Proposals sent through a relay. The receiver appends them for `proposer`, or forwards them to the leader."""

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
    """The request was not appended. `leader` is the node to try instead; if `is_permanent`, no retry can succeed."""

    leader: NodeId | None
    reason: str
    is_permanent: bool


@LEDGER.message("propose.lost")
@dataclass(frozen=True, slots=True)
class Lost:
    """The request was appended, but leadership ended before it was applied. It may or may not commit."""


Answer = Applied | NotTaken | Lost


@LEDGER.message("propose.answer")
@dataclass(frozen=True, slots=True)
class ProposeAnswer:
    answer: Answer


@LEDGER.message("propose.answers")
@dataclass(frozen=True, slots=True)
class ProposeAnswers:
    """The replies to a batch of proposals, in request order."""

    answers: tuple[Answer, ...]


def proposal_of(proposer: NodeId, request: ProposeRequest, time_ms: int) -> tuple[bytes, Proposal]:
    """Return the log payload for a request, stamped with the leader's time, and the decoded `Proposal`.

    The entry's bytes are embedded unchanged, but validated first: an undecodable entry would stop every replica.

    Raises:
        ProtocolError: The entry is undecodable or too large.
        UpgradeNeeded: The entry is from a newer version.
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


def encode_entry(entry: Entry) -> bytes:
    """Encode an entry for proposing, and check that it decodes, because an undecodable one would stop every replica.

    Raises:
        UsageError: A number, string or list exceeds the encoding's limits, or a string is not valid Unicode.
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
    """Convert a Raft replica's refusal into its wire message."""
    return NotTaken(refusal.leader, refusal.reason, isinstance(refusal, NotAllowed))


def outcome_answer(index: int, result: bytes | None) -> Answer:
    """Convert a proposal's result into its wire message: `Applied`, or `Lost` if the result is unknown."""
    return Lost() if result is None else Applied(index, decode_result(result))
