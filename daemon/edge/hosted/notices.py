"""Warnings for `status` and `nodes remove` about nodes at hosting providers, such as one that never connected."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member, MemberStatus
from daemon.edge.hosted import MEMBERS
from mesh.levels import MINIMUM_LEVEL
from mesh.names import NodeId
from scheduler.providers.catalog import PROVIDERS


def removed_but_listed(state: LedgerState, node_id: NodeId) -> list[str]:
    """Return the names of the removed members that a hosted node accepts when it starts with an empty disk."""
    listed = [state.members[each] for each in state.hosted[node_id].listed if each in state.members]
    return sorted(member.name for member in listed if member.status is MemberStatus.REMOVED)


def service_warnings(state: LedgerState) -> Iterator[str]:
    """Yield a warning for each service at a provider that has no connected member, or that runs an old version."""
    if not state.services.records or state.mesh is None:
        return
    active = state.active_members()
    names = {member.name for member in active.values()}
    for service_name, record in sorted(state.services.records.items()):
        title = PROVIDERS[record.provider].title if record.provider in PROVIDERS else record.provider
        member, service = active.get(record.node_id), f"service {service_name} at {title}"
        name = service_name if member is None and record.name in names else record.name
        add = f"`freecloud nodes add --provider {record.provider} --name {record.name}`"
        remove = f"`freecloud nodes remove {name}`"
        if member is None and (record.is_deleting or record.node_id in state.members):
            yield f"{record.name} is not in the mesh, but its {service} remains; delete it with {remove}"
        elif member is None:
            yield f"adding {record.name} is unfinished, and its {service} may exist; run {add} or {remove}"
        elif not member.seen_alive:
            yield f"{record.name} has not connected yet from its {service}; run {add} or {remove}"
        elif MINIMUM_LEVEL <= member.feature_level < state.mesh.feature_level:
            yield (
                f"{record.name} runs an older version of freecloud than the mesh; to upgrade it, run {remove} and "
                "add it with a newer --image or --ref"
            )


def cut_off_warnings(state: LedgerState) -> Iterator[str]:
    """Yield a warning for each untrusted member whose version is too old to get a link."""
    for member in sorted(state.active_members().values(), key=lambda each: each.name):
        if member.trusted or not member.seen_alive or member.feature_level >= MINIMUM_LEVEL:
            continue
        cure = "install the current version there, and restart it"
        if member.node_id in state.hosted:
            cure = f"run `freecloud nodes remove {member.name}`, and add it again with the current version"
        yield (
            f"{member.name} cannot connect, because its version supports feature level {member.feature_level} and "
            f"the mesh needs at least {MINIMUM_LEVEL}; {cure}"
        )


def hosted_warnings(state: LedgerState, voters: Collection[NodeId] = ()) -> Iterator[str]:
    """Yield a warning for each unfinished service, node that is too old or has never connected, and stale list."""
    yield from service_warnings(state)
    yield from cut_off_warnings(state)
    for node_id, hosted in sorted(state.hosted.items()):
        name = state.members[node_id].name
        if not state.members[node_id].seen_alive and not state.services.of_node(node_id):
            yield (
                f"hosted node {name} has not connected yet at {hosted.url} and is removed after an hour; "
                f"see `freecloud nodes why {name}`"
            )
        if removed := removed_but_listed(state, node_id):
            effect = f"it lists removed nodes, which could take it over when it restarts: {', '.join(removed)}"
            if len(removed) == len(hosted.listed):
                effect += ", and no current node could connect then"
            yield f"{MEMBERS} of hosted node {name} is stale: {effect}; run `freecloud nodes refresh {name}`"
        elif unlisted := sorted(
            state.members[each].name for each in voters if each in state.members and each not in hosted.listed
        ):
            yield (
                f"{MEMBERS} of hosted node {name} lacks {', '.join(unlisted)}, so after a restart it needs one of the "
                f"older nodes to be running; run `freecloud nodes refresh {name}`"
            )


def removal_notices(state: LedgerState, member: Member) -> list[str]:
    """Return what the owner has to do after removing a member. Call this before the removal."""
    if (hosted := state.hosted.get(member.node_id)) is not None:
        notices = [f"delete the service at {hosted.url}; freecloud cannot stop it"]
        if record := state.services.of_node(member.node_id):
            notices = [
                f"the service {record.service_name} remains; run `freecloud nodes remove {member.name}` to delete it"
            ]
        if member.seen_alive:
            notices.append(
                f"{member.name} could read the secrets and database passwords of the apps with `untrusted: hosted` "
                "that ran on it; rotate those secrets"
            )
        return notices
    names = sorted(state.members[each].name for each, one in state.hosted.items() if member.node_id in one.listed)
    return [
        f"hosted node {name} accepts {member.name} after a restart until you update its {MEMBERS}; "
        f"run `freecloud nodes refresh {name}`"
        for name in names
    ]
