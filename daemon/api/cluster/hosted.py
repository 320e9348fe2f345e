"""Routes that add a hosted node (a container at a provider) and regenerate its list of trusted members."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member
from daemon.documents.hosted import HostedVariables
from daemon.edge.hosted import MEMBERS
from daemon.edge.hosted.admission import NewHostedNode, add_hosted_node, member_list
from daemon.edge.hosted.variables import encode_variable
from daemon.web.validation import schema
from mesh.errors import UnavailableError, UsageError
from mesh.security.validation import labels_of
from mesh.transports.address import public_url_of

ADD = schema(
    ("provider", "url"),
    provider="string",
    url="string",
    name="string",
    zone="string",
    labels="string[]",
    sleeps="boolean",
)


async def add_node(call: Call) -> HostedVariables:
    services, body = call.services, await json_of(call, ADD)
    if body["provider"] != "manual":
        hint = "use the provider manual here, or run `freecloud nodes add --provider PROVIDER`"
        raise UsageError(f"this route cannot create a service at {body['provider'][:40]!r}", hint=hint)
    services.headroom.check_ledger()
    labels = tuple(labels_of(body.get("labels") or []).items())
    name, zone, sleeps = body.get("name") or "", body.get("zone") or "", bool(body.get("sleeps"))
    wanted = NewHostedNode(body["provider"], body["url"], name, zone, labels, sleeps=sleeps)
    deadline = change_deadline(services)
    member, variables = await add_hosted_node(services.ledger, services.identity.node_id, wanted, deadline=deadline)
    url, notices = public_url_of(member.addresses[0]), []
    if wanted.name and member.name != wanted.name:
        notices.append(f"the name {wanted.name} was used in this mesh before, so the node is named {member.name}")
    if url.startswith("http://"):
        notices.append(f"visitors' requests to {url} are not encrypted; links between nodes are")
    return {"name": member.name, "id": member.node_id, "url": url, "variables": variables, "notices": notices}


async def show_variables(call: Call) -> HostedVariables:
    services, notices = call.services, []
    try:
        await services.ledger.read_barrier(deadline=change_deadline(services))
    except UnavailableError:  # the quorum may depend on this very list
        notices.append("the mesh has no quorum, so this list may be out of date; `freecloud status` will warn if so")
    member = find_member(services, call.path("name"))
    hosted = services.ledger.state.hosted.get(member.node_id)
    if hosted is None:
        raise UsageError(f"{member.name} is not a hosted node of this mesh", hint="see `freecloud nodes list`")
    variables = {MEMBERS: encode_variable(member_list(services.ledger, services.identity.node_id))}
    return {"name": member.name, "id": member.node_id, "url": hosted.url, "variables": variables, "notices": notices}


OPERATIONS = (
    Operation("POST", "/v1/nodes", "admin", "Add a hosted node", add_node, HostedVariables, ADD),
    Operation(
        "GET",
        "/v1/nodes/{name}/variables",
        "admin",
        "Show a current FREECLOUD_MEMBERS for a hosted node",
        show_variables,
        HostedVariables,
    ),
)
