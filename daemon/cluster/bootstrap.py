"""Decides from its peers' replies whether a new node joins their mesh, creates one, or waits. No I/O.

Only the first peer creates a mesh, and only when every other peer has proved that it is in none. A peer that is silent
may hold the mesh, so a first node that lost its disk never starts a second one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from mesh.errors import FreecloudError
from mesh.peers.join_secret import NoMesh

Answer = NoMesh | FreecloudError
"""A peer's reply to a join request, other than an invite: the peer is in no mesh, or the request failed."""


def others_of(peers: Sequence[str], own_address: str) -> list[str]:
    return [peer for peer in peers if peer != own_address.lower()]


def reason_to_wait(peers: Sequence[str], own_address: str, answers: Mapping[str, Answer]) -> str:
    """Return why this node must not create the mesh after one round of answers, or "" if it must."""
    founder, problems = peers[0], []
    for peer in others_of(peers, own_address):
        answer = answers.get(peer)
        if answer is None:
            problems.append(f"{peer}: no answer")
        elif isinstance(answer, FreecloudError):
            text = ": ".join(filter(None, (answer.what, answer.why)))
            problems.append(text if peer in text else f"{peer}: {text}")
        elif answer.founder != founder:
            problems.append(f"{peer}: its list of peers starts with {answer.founder}, not {founder}")
    details = f" ({'; '.join(problems)})" if problems else ""
    if founder != own_address.lower():
        return f"waiting for a peer to admit this node, or for {founder} to create the mesh{details}"
    return f"waiting for every peer to answer before creating a mesh{details}" if problems else ""
