"""The route that wakes a node whose container at a hosting provider sleeps while idle."""

from __future__ import annotations

from daemon.api.cluster.views import node_document
from daemon.api.operations import Call, Operation
from daemon.cluster.member_status import find_member
from daemon.documents.nodes import Node
from mesh.errors import UnavailableError, UsageError


async def wake_node(call: Call) -> Node:
    """Start dialling the node and return at once. This needs no quorum."""
    services, state = call.services, call.services.ledger.state
    member = find_member(services, call.path("name"))
    hosted = state.hosted.get(member.node_id)
    if hosted is None or not hosted.sleeps:
        why = "it is not a hosted node" if hosted is None else "its host keeps it running"
        hint = f"if it is down, see `freecloud nodes why {member.name}`"
        raise UsageError(f"{member.name} does not sleep", why=why, hint=hint, code="node.never-sleeps")
    if not services.sleep.wake(member.node_id, "`freecloud nodes wake` or a visitor asked for it", is_forced=True):
        raise UnavailableError(f"cannot wake {member.name} yet", why="this node has just started", hint="try again")
    return node_document(services, member)


OPERATIONS = (Operation("POST", "/v1/nodes/{name}/wake", "admin", "Wake a hosted node that sleeps", wake_node, Node),)
