"""Routes that show and choose the main node of a mesh with two always-on nodes, and its part of `status`."""

from __future__ import annotations

from consensus.ledger.ledger_entries import SetMainNode
from consensus.ledger.main_node import preferred_main, uses_main_node
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.advice import symptom
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members
from daemon.documents.status import MainNode, Status
from daemon.monitoring.alerts.main_node_rules import main_node_problems
from daemon.web.validation import schema
from mesh.errors import RefusedError, UsageError

SETTINGS = schema(node="string", wait_for_both="boolean")


async def get_main_node(call: Call) -> MainNode:
    return main_node_document(call.services)


async def set_main_node(call: Call) -> MainNode:
    services, ledger = call.services, call.services.ledger
    body = await json_of(call, SETTINGS)
    if not body:
        raise UsageError("the request changes nothing", hint="pass 'node' or 'wait_for_both'")
    deadline = change_deadline(services)
    await ledger.read_barrier(deadline=deadline)
    member = find_member(services, body["node"]) if "node" in body else None
    if member is not None and member.is_always_on and member.node_id not in live_members(services):
        raise RefusedError(
            f"cannot make {member.name} the main node while it is away", hint="start it first", code="member.away"
        )
    pair = ledger.pair
    if body.get("wait_for_both") and pair is not None and pair.second not in live_members(services):
        # The main node would stay the only voter, and acknowledge writes with one copy.
        second = ledger.state.members[pair.second].name
        raise RefusedError(
            f"cannot make writes wait for {second} while it is away", hint="start it first", code="member.away"
        )
    entry = SetMainNode(None if member is None else member.node_id, body.get("wait_for_both"))
    committed = await ledger.propose(entry, deadline=deadline)
    await ledger.wait_index(committed.index, deadline=deadline)
    return main_node_document(services)


def main_node_document(services: Services) -> MainNode:
    ledger, state = services.ledger, services.ledger.state
    pair, members = ledger.pair, state.members
    always_on = [node for node, member in state.active_members().items() if member.is_always_on]
    nodes = always_on if pair is None else (pair.main, pair.second)
    preferred = preferred_main(state, nodes) if nodes else None
    wanted = preferred if uses_main_node(state) else None
    groups = [ledger.configuration, *(hosted.group.configuration for hosted in services.groups.hosted.values())]
    are_both_voting = len(ledger.configuration.voters) == 2 == len(nodes)
    can_move = are_both_voting and all(members[node].is_staying for node in nodes)
    return {
        "main": None if pair is None else members[pair.main].name,
        "second": None if pair is None else members[pair.second].name,
        "is_alone": pair is not None and pair.is_alone,
        "preferred": None if preferred is None else members[preferred].name,
        "wait_for_both": state.mesh is not None and state.mesh.waits_for_both,
        "is_changing": can_move and any(each.main != wanted or each.is_joint for each in groups),
    }


def extend_status(services: Services, status: Status) -> None:
    if services.ledger.pair is not None:
        status["main_node"] = main_node_document(services)


def status_warnings(services: Services) -> list[str]:
    ledger = services.ledger
    problems = main_node_problems(ledger.state, ledger.pair, live_members(services))
    return [symptom(str(each), each.summary, [each.absent_node], each.key) for each in problems]


OPERATIONS = (
    Operation("GET", "/v1/main-node", "read", "Show the main node of a mesh of two", get_main_node, MainNode),
    Operation("POST", "/v1/main-node", "admin", "Choose the main node of two", set_main_node, MainNode, SETTINGS),
)
