"""`GET /v1/groups`: lists the Raft groups that hold the file store's object metadata.

It answers from memory, without waking an idle group or opening a file.
"""

from __future__ import annotations

from consensus.groups.placement import wished_voters
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.documents.files import Groups, GroupState


async def list_groups(call: Call) -> Groups:
    return {"groups": group_states(call.services)}


def group_states(services: Services) -> list[GroupState]:
    """As this node's copies have them, by slot."""
    state, found = services.ledger.state, list[GroupState]()
    names = {node_id: member.name for node_id, member in state.members.items()}
    for slot, hosted in sorted(services.groups.hosted.items()):
        group = hosted.group
        voters = group.configuration.all_voters()
        wish = wished_voters(slot, state, voters)
        has_forgotten = any(hosted.state.stores.get(each) != state.members[each].boot.store_id for each in wish)
        found.append(
            {
                "group": slot,
                "leader": None if group.leader is None else names.get(group.leader, group.leader),
                "voters": sorted(names.get(voter, voter) for voter in voters),
                "moving": group.configuration.is_joint or has_forgotten or (bool(wish) and wish != set(voters)),
                "asleep": group.is_asleep,
                "index": hosted.state.applied,
            }
        )
    return found


OPERATIONS = (Operation("GET", "/v1/groups", "read", "List the object index's Raft groups", list_groups, Groups),)
