"""`GET /v1/groups`: lists the Raft groups that hold the file store's object metadata.

It answers from memory, without waking an idle group or opening a file.
"""

from __future__ import annotations

from collections.abc import Iterator

from consensus.groups.placement import desired_voters
from consensus.raft.quorum import can_continue
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.member_status import live_members
from daemon.documents.files import Groups, GroupState


async def list_groups(call: Call) -> Groups:
    return {"groups": group_states(call.services)}


def group_states(services: Services) -> list[GroupState]:
    """Describe the index groups as this node's replicas see them, ordered by slot."""
    state, found = services.ledger.state, list[GroupState]()
    names = {node_id: member.name for node_id, member in state.members.items()}
    for slot, hosted in sorted(services.groups.hosted.items()):
        group = hosted.group
        voters = group.configuration.all_voters()
        desired = desired_voters(slot, state, voters)
        has_lost_state = any(hosted.state.stores.get(each) != state.members[each].boot.store_id for each in desired)
        found.append(
            {
                "group": slot,
                "leader": None if group.leader is None else names.get(group.leader, group.leader),
                "voters": sorted(names.get(voter, voter) for voter in voters),
                "moving": group.configuration.is_joint or has_lost_state or (bool(desired) and desired != set(voters)),
                "asleep": group.is_asleep,
                "index": hosted.state.applied,
            }
        )
    return found


def status_warnings(services: Services) -> Iterator[str]:
    """Warn of index groups that lack a quorum although the cluster state has one, or are still being fetched."""
    hosted = sorted(services.groups.hosted.items())
    live = list(live_members(services)) if hosted else []
    lost = [str(slot) for slot, each in hosted if not can_continue(each.group.configuration, live)]
    if lost and services.ledger.leader is not None:
        yield (
            f"no quorum in index group {', '.join(lost)}: its buckets are read-only and may be out of date; see "
            "`freecloud storage status` (if the missing nodes are permanently lost, run `freecloud recover`)"
        )
    for slot, each in hosted:
        if not each.state.is_complete:
            why = each.transfers.last_error or "the transfer is in progress"
            yield f"this node is fetching the object index of group {slot} from another node: {why}"


OPERATIONS = (Operation("GET", "/v1/groups", "read", "List the object index's Raft groups", list_groups, Groups),)
