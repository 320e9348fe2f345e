"""Asks the ingress of every trusted node, with the methods of `daemon.edge.gateway.inspection`."""

from __future__ import annotations

from collections.abc import Callable

import trio

from consensus.ledger.records import Member
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.cluster.remote_errors import by_name
from mesh.errors import FreecloudError
from mesh.rpc.server import Method

ASK_S = 5.0
NODES_AT_ONCE = 16


async def ask_ingresses[Request, Response](
    services: Services, method: Method[Request, Response], request_for: Callable[[str], Request]
) -> tuple[dict[str, Response], dict[str, str]]:
    """Return the responses, and the reason for each missing one, by node name. Part-time nodes may be off."""
    responses: dict[str, Response] = {}
    silent: dict[str, str] = {}
    limiter, deadline = trio.CapacityLimiter(NODES_AT_ONCE), deadline_in(ASK_S)

    async def ask(member: Member) -> None:
        async with limiter:
            try:
                request = request_for(member.name)
                responses[member.name] = await services.peers.call(member.node_id, method, request, deadline=deadline)
            except FreecloudError as error:
                silent[member.name] = by_name(services, error).what

    async with trio.open_nursery() as nursery:
        for member in services.ledger.state.active_members().values():
            seen = observed(services, member.node_id)
            if not member.trusted or (member.is_part_time and seen.state != "alive"):
                continue
            if seen.state not in ("alive", "suspect"):
                silent[member.name] = f"the node is {seen.state}"
            else:
                nursery.start_soon(ask, member)
    return dict(sorted(responses.items())), dict(sorted(silent.items()))
