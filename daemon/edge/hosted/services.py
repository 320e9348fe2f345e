"""Records a node's container service before it is created at a hosting provider, and admits the node afterwards.

It runs on a trusted node, which also generates the new node's key.
"""

from __future__ import annotations

import secrets
from dataclasses import replace

from consensus.ledger.features.services import (
    AdmitService,
    ReserveService,
    ServiceRecord,
    for_services,
)
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import RemoveMember
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import HostedNode
from daemon.edge.hosted import IDENTITY, MEMBERS, UNKNOWN_URL
from daemon.edge.hosted.admission import NewHostedNode, hosted_labels, member_list, new_member
from daemon.edge.hosted.variables import MESH_PREFIX_CHARS, SEED_BYTES, HostedIdentity, encode_variable
from mesh.errors import ConflictError, NoQuorumError
from mesh.names import NodeId, node_id_of
from mesh.security.identity import certificate_of_seed, certificate_public_key
from mesh.security.validation import check_name, check_text
from mesh.transports.address import parse_public_url


def service_prefix(state: LedgerState) -> str:
    """Return the start of the names of this mesh's services."""
    if state.mesh is None:
        raise NoQuorumError("this node has no cluster state yet", hint="try again")
    return f"fc-{state.mesh.mesh_id[:MESH_PREFIX_CHARS]}-"


async def reserve_service(ledger: Ledger, me: NodeId, wanted: ServiceRecord, *, deadline: float) -> dict[str, str]:
    """Record an attempt at creating a service with a new key, and return its variables.

    The member of an earlier attempt is removed, unless it has connected.

    Args:
        wanted: The record, without a key and a list of members.
    """
    check_name(wanted.name)
    check_text("zone", wanted.zone)
    hosted_labels(wanted.labels, sleeps=wanted.sleeps)
    await ledger.read_barrier(deadline=deadline)
    state = ledger.state
    known = state.services.records.get(wanted.service_name)
    earlier = state.active_members().get(known.node_id) if known and known.revision == wanted.revision else None
    if earlier is not None:
        if earlier.seen_alive:
            raise ConflictError(f"a node named {earlier.name} already exists", code="hosted.exists")
        await ledger.propose(RemoveMember(earlier.node_id, "its service is deployed again"), deadline=deadline)
    seed, listed = secrets.token_bytes(SEED_BYTES), member_list(ledger, me)
    certificate = certificate_of_seed(seed)
    node_id, ids = node_id_of(certificate_public_key(certificate)), tuple(each.node_id for each in listed.members)
    record = replace(wanted, node_id=node_id, certificate=certificate, listed=ids)
    await ledger.propose(for_services(ReserveService(record)), deadline=deadline)
    assert state.mesh is not None, "the read barrier has passed"
    identity = HostedIdentity(seed, state.mesh.mesh_id, record.name, record.zone, UNKNOWN_URL)
    return {IDENTITY: encode_variable(identity), MEMBERS: encode_variable(listed)}


async def admit_service(ledger: Ledger, record: ServiceRecord, service_id: str, url: str, *, deadline: float) -> None:
    """Admit the member of a service's newest attempt, at the URL that the provider gave it."""
    url = parse_public_url(url)
    wanted = NewHostedNode(record.provider, url, zone=record.zone)
    labels = hosted_labels(record.labels, sleeps=record.sleeps)
    member = new_member(record.certificate, record.name, url, labels, wanted)
    assert ledger.state.mesh is not None, "it has a record"
    member = replace(member, feature_level=ledger.state.mesh.feature_level)  # until the node reports its own
    hosted = HostedNode(record.provider, service_id, url, record.sleeps, True, record.listed)
    await ledger.propose(for_services(AdmitService(record.service_name, member, hosted)), deadline=deadline)
