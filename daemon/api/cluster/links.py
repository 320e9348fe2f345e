"""`GET /v1/links`: the connections between nodes, collected from the nodes themselves."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import trio

from consensus.ledger.records import Member
from daemon.api.cluster.link_views import link_document, merge_reports, unused_transports
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import find_member, live_members
from daemon.documents.nodes import Links, NodeLink, UnusedTransport
from daemon.web.validation import schema
from mesh.errors import FreecloudError, UnreachableError
from mesh.names import NodeId
from mesh.peers.link_report import LIST_PATHS, ListPaths, PathReport

QUERY = schema((), node="string")

ASKED_MAX = 25
"""The most nodes that one request asks. Asking a node opens a link to it, and 200 nodes can have 19,900 links."""

ANSWER_S = 2.0


async def list_links(call: Call) -> Links:
    """List the links of the mesh, or those of the node named by `node`."""
    only = find_member(call.services, call.query("node")) if call.query("node") else None
    return await collect_links(call.services, only)


async def collect_links(services: Services, only: Member | None = None) -> Links:
    """Ask the nodes for their links, or for those of one member."""
    members = services.ledger.state.active_members()
    # An untrusted node is never asked. Its links are known from their other ends.
    wanted = [only] if only and only.trusted else [member for member in members.values() if member.trusted]
    live = live_members(services)
    reachable = [member for member in wanted if member.node_id in live]
    candidates = _most_useful_first(services, reachable)
    reports = await _collect(services, candidates[:ASKED_MAX])
    links = merge_reports(reports, members)
    reported = {member.name for member in candidates if member.node_id in reports}
    not_asked = {member.name for member in candidates[ASKED_MAX:]}
    return {
        "links": [link for link in links if only is None or only.name in (link["node"], link["peer"])],
        "reported": sorted(reported),
        "silent": sorted({member.name for member in wanted} - reported - not_asked),
        "outdated": [],
        "not_asked": sorted(not_asked),
    }


def _most_useful_first(services: Services, members: Sequence[Member]) -> list[Member]:
    """Sort this node first, then the voters, then the nodes that it is already connected to."""
    me, voters, linked = services.identity.node_id, services.ledger.quorum().voters, services.peers.linked()
    return sorted(
        members, key=lambda one: (one.node_id != me, one.node_id not in voters, one.node_id not in linked, one.name)
    )


async def _collect(services: Services, members: Sequence[Member]) -> dict[NodeId, PathReport]:
    reports: dict[NodeId, PathReport] = {}
    deadline = deadline_in(ANSWER_S)

    async def request_report(node_id: NodeId) -> None:
        with suppress(FreecloudError):  # the response names the node as silent
            reports[node_id] = await services.peers.call(node_id, LIST_PATHS, ListPaths(), deadline=deadline)

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(request_report, member.node_id)
    return reports


async def explain_link(services: Services, member: Member) -> tuple[NodeLink | None, list[UnusedTransport]]:
    """Return this node's link to a member, and the reasons of both ends why no better transport is in use."""
    me, peers, members = services.identity.node_id, services.peers, services.ledger.state.members
    if member.node_id not in peers.members():
        return None, []
    if member.node_id in live_members(services):
        with suppress(UnreachableError):  # the path's status gives the cause
            await peers.wait_for_link(member.node_id, deadline=deadline_in(ANSWER_S))
    ends = {members[me].name: peers.path_status(member.node_id)}
    link = link_document(ends[members[me].name], members)
    if link and link["transport"] != "tcp" and member.trusted:
        with suppress(FreecloudError):  # this node's own reasons remain
            report = await peers.call(member.node_id, LIST_PATHS, ListPaths(me), deadline=deadline_in(ANSWER_S))
            if report.paths:
                ends[member.name] = report.paths[0]
    return link, unused_transports(ends)


OPERATIONS = (
    Operation("GET", "/v1/links", "read", "List the connections between nodes", list_links, Links, query=QUERY),
)
