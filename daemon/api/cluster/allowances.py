"""The route that sets a hosted node's monthly traffic allowance."""

from __future__ import annotations

from consensus.ledger.features.traffic import BYTES_MAX, SetAllowance, for_traffic
from daemon.api.body import json_of
from daemon.api.cluster.views import node_document
from daemon.api.operations import Call, Operation
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member
from daemon.documents.nodes import Node
from daemon.web.validation import schema
from mesh.errors import UsageError
from mesh.sizes import parse_size

ALLOWANCE = schema(("allowance",), allowance="string")

WORDS = {"default": None, "none": 0}


def parse_allowance(text: str) -> int | None:
    """Convert a size, `none` or `default` to `SetAllowance.allowance_bytes`, or raise UsageError."""
    if text in WORDS:
        return WORDS[text]
    what, hint = f"invalid traffic allowance {text[:40]!r}", "give a size such as 5GB, `none` or `default`"
    try:
        size = parse_size(text)
    except ValueError as error:
        raise UsageError(what, why=str(error), hint=hint) from error
    if not 0 < size <= BYTES_MAX:
        raise UsageError(what, why="it must be above 0 and at most 1,024 TiB", hint=hint)
    return size


async def set_allowance(call: Call) -> Node:
    services, ledger = call.services, call.services.ledger
    allowance_bytes = parse_allowance((await json_of(call, ALLOWANCE))["allowance"])
    deadline = change_deadline(services)
    await ledger.read_barrier(deadline=deadline)
    member = find_member(services, call.path("name"))
    what = f"cannot set a traffic allowance for {member.name}"
    if member.node_id not in ledger.state.hosted:
        raise UsageError(what, why="traffic is counted only for hosted nodes", hint="see `freecloud nodes list`")
    committed = await ledger.propose(for_traffic(SetAllowance(member.node_id, allowance_bytes)), deadline=deadline)
    await ledger.wait_index(committed.index, deadline=deadline)
    return node_document(services, member)


OPERATIONS = (
    Operation(
        "POST",
        "/v1/nodes/{name}/traffic-allowance",
        "admin",
        "Set a hosted node's monthly traffic allowance",
        set_allowance,
        Node,
        ALLOWANCE,
    ),
)
