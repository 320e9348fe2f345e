"""Proposal deduplication: a session stores its last sequence number and result (Raft thesis §6.3)."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.ledger_entries import Proposal, Refused, encode_result
from consensus.ledger.ledger_facts import Context
from consensus.ledger.records import Session
from mesh.errors import Kind


def add_session(sessions: dict[bytes, Session], context: Context, *, total_max: int, per_node_max: int) -> str:
    """Open a session that deduplicates a node's Raft proposals, and return its id in hex.

    At the total or per-proposer limit, evict the least recently used session.
    """
    candidates = list(sessions.values())
    own = [session for session in candidates if session.node_id == context.proposer]
    if len(own) >= per_node_max:
        candidates, total_max = own, per_node_max
    if (surplus := len(candidates) - total_max + 1) > 0:
        for old in sorted(candidates, key=lambda session: (session.last_index, session.session_id))[:surplus]:
            del sessions[old.session_id]
    session_id = context.index.to_bytes(8, "big") + context.term.to_bytes(8, "big")
    sessions[session_id] = Session(session_id, context.proposer, 0, b"", context.index)
    return session_id.hex()


def cached_result(sessions: Mapping[bytes, Session], proposal: Proposal) -> bytes | None:
    """Return the stored result of a duplicate request, a refusal for an invalid one, or None if it should run."""
    session = sessions.get(proposal.session_id)
    if session is None or session.node_id != proposal.proposer:
        return _out_of_session("unknown", "the ledger does not know this session (any more)")
    if proposal.sequence == session.sequence + 1:
        return None
    if proposal.sequence == session.sequence and session.result:
        return session.result
    what = f"request {proposal.sequence} of this session is past or too early"
    return _out_of_session("sequence", what, f"the last one was {session.sequence}")


def store_result(sessions: dict[bytes, Session], proposal: Proposal, result: bytes, index: int) -> None:
    """Store a request's sequence number and result in its session."""
    session_id = proposal.session_id
    if session_id in sessions:  # not if the entry removed its own proposer
        sessions[session_id] = Session(session_id, proposal.proposer, proposal.sequence, result, index)


def _out_of_session(code: str, what: str, why: str = "") -> bytes:
    return encode_result(Refused(f"session.{code}", Kind.UNAVAILABLE.value, what, why, ""))
