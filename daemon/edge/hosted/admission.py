"""Adds a node that runs in a provider's container: creates its key, admits it and builds its environment variables."""

from __future__ import annotations

import re
import secrets
from dataclasses import replace

from consensus.ledger.features.hosted import LISTED_MAX, AdmitHosted, for_hosted
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, HostedNode, Labels, Member, MemberStatus
from daemon.cluster.membership import HOSTED_LABEL, SLEEPS_LABEL
from daemon.edge.hosted import IDENTITY, MEMBERS
from daemon.edge.hosted.variables import (
    MESH_PREFIX_CHARS,
    SEED_BYTES,
    HostedIdentity,
    ListedMember,
    MemberList,
    encode_variable,
)
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, OutcomeUnknown
from mesh.levels import MINIMUM_LEVEL
from mesh.link.clones import ANY_BOOT
from mesh.names import NodeId, node_id_of
from mesh.peers.direct_paths import is_private
from mesh.security.identity import certificate_of_seed, certificate_public_key, pack_certificate
from mesh.security.validation import NAME_CHARS_MAX, NODE_ID, check_labels, check_name, check_text
from mesh.transports.address import link_address, parse_address, parse_public_url


@dataclass(frozen=True, slots=True)
class NewHostedNode:
    """A request to add a hosted node: an untrusted member that runs in a hosting provider's container."""

    provider: str
    url: str
    name: str = ""  # "": derived from the URL
    zone: str = ""
    labels: Labels = ()
    service_id: str = ""
    sleeps: bool = False
    diskless: bool = True


async def add_hosted_node(
    ledger: Ledger, me: NodeId, wanted: NewHostedNode, *, deadline: float
) -> tuple[Member, dict[str, str]]:
    """Admit a new member, and return it with its variables. The private key is in those and nowhere else.

    Raises:
        UsageError: The request is invalid.
        ConflictError: A member has this URL or this name.
        UpgradeNeeded: Some member does not know hosted nodes.
        NoQuorumError, OutcomeUnknown: As `Ledger.propose`.
    """
    url = parse_public_url(wanted.url)
    name = check_name(wanted.name) if wanted.name else _name_of(url)
    check_text("zone", wanted.zone)
    labels = hosted_labels(wanted.labels, sleeps=wanted.sleeps)
    await ledger.read_barrier(deadline=deadline)
    _check_unused(ledger.state, url, wanted.name)
    seed = secrets.token_bytes(SEED_BYTES)
    member = new_member(certificate_of_seed(seed), name, url, labels, wanted)
    listed = member_list(ledger, me)
    ids = tuple(each.node_id for each in listed.members)
    record = HostedNode(wanted.provider, wanted.service_id, url, wanted.sleeps, wanted.diskless, ids)
    try:
        committed = await ledger.propose(for_hosted(AdmitHosted(member, record)), deadline=deadline)
    except OutcomeUnknown as error:
        hint = f"run the command again; if it finds that {name} exists, remove that node first"
        raise OutcomeUnknown(f"cannot tell whether {name} was added", why=str(error), hint=hint) from error
    assert ledger.state.mesh is not None, "the read barrier has passed"
    identity = HostedIdentity(seed, ledger.state.mesh.mesh_id, committed.detail, wanted.zone, url)
    variables = {IDENTITY: encode_variable(identity), MEMBERS: encode_variable(listed)}
    return replace(member, name=committed.detail), variables


def member_list(ledger: Ledger, me: NodeId) -> MemberList:
    """List the trusted members that a hosted node starts with: this node, the voters, then gateways and others."""
    state, voters = ledger.state, ledger.quorum().voters
    assert state.mesh is not None, "a hosted node has a mesh"
    trusted = [member for member in state.active_members().values() if member.trusted]
    trusted.sort(key=lambda one: (one.node_id != me, one.node_id not in voters, not public_addresses(one.addresses)))
    chosen = sorted(trusted[:LISTED_MAX], key=lambda one: one.node_id)
    members = tuple(ListedMember(pack_certificate(one.certificate), public_addresses(one.addresses)) for one in chosen)
    return MemberList(state.mesh.mesh_id[:MESH_PREFIX_CHARS], state.mesh.epoch, members)


def public_addresses(addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Drop private and loopback addresses, which a hosted node does not dial."""
    return tuple(address for address in addresses if not is_private(address))


def hosted_labels(given: Labels, *, sleeps: bool) -> Labels:
    """Return all labels of a hosted node, or raise UsageError."""
    labels = tuple(sorted(dict([HOSTED_LABEL, *given, *[SLEEPS_LABEL] * sleeps]).items()))
    check_labels(labels)
    return labels


def _check_unused(state: LedgerState, url: str, name: str) -> None:
    members = state.active_members().values()
    holder = next((one for one in members if link_address(url) in one.addresses), None)
    what = f"{holder.name} already has the URL {url}" if holder else f"a node named {name} already exists"
    holder = holder or next((one for one in members if one.name == name), None)
    if holder is None:
        return
    why, hint = "", "choose another --url or --name"
    if holder.node_id in state.hosted:
        why = f"it {'has connected before' if holder.seen_alive else 'has not connected yet'}"
        hint = f"its {IDENTITY} cannot be shown again; if you lost it, run `freecloud nodes remove {holder.name}` first"
    raise ConflictError(what, why=why, hint=hint, code="hosted.exists")


def _name_of(url: str) -> str:
    """Derive a node name from the first label of the URL's host."""
    label = parse_address(link_address(url)).host.partition(".")[0]
    name = re.sub("[^a-z0-9]+", "-", label)[:NAME_CHARS_MAX].strip("-")
    return "container" if ":" in label or not name or name.isdigit() or NODE_ID.fullmatch(name) else name


def new_member(certificate: bytes, name: str, url: str, labels: Labels, wanted: NewHostedNode) -> Member:
    """Build the member record of a hosted node that has not connected yet."""
    public_key = certificate_public_key(certificate)
    return Member(
        node_id=node_id_of(public_key),
        name=name,
        public_key=public_key,
        certificate=certificate,
        trusted=False,
        may_invite=False,
        may_vote=False,
        zone=wanted.zone,
        provider=wanted.provider,
        labels=labels,
        addresses=(link_address(url),),
        status=MemberStatus.ACTIVE,
        boot=BootMark(b"", 0, ANY_BOOT),
        joined_ms=0,
        seen_alive=False,
        feature_level=MINIMUM_LEVEL,  # until the node reports its own
        away_until_ms=0,
        relearn=False,
    )
