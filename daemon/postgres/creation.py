"""Has another node create the managed server: the main node of two, or an always-on node for a part-time one."""

from __future__ import annotations

from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import live_members
from daemon.postgres.messages import CREATE, Create
from mesh.errors import RefusedError, UnavailableError

WHAT = "cannot create the PostgreSQL server through a part-time node"

CREATE_S = 900.0
"""The other node first downloads PostgreSQL."""


async def create_on_main(core: NodeCore, major: str) -> None:
    """On the second node of two, ask the main node to create the server. Do nothing if that cannot run it."""
    pair = core.ledger.pair
    if pair is None or pair.second != core.identity.node_id:
        return
    try:
        await core.peers.call(pair.main, CREATE, Create(major), deadline=deadline_in(CREATE_S))
    except RefusedError as error:
        if error.stable_code != "postgres.unfit":
            raise


async def create_elsewhere(core: NodeCore, major: str) -> None:
    """Ask the always-on nodes in turn, the leader first, until one is fit to create the server."""
    members, unfit = core.ledger.state.members, []
    nodes = (node for node in live_members(core) if members[node].is_always_on)
    for node in sorted(nodes, key=lambda node: (node != core.ledger.leader, members[node].name)):
        try:
            await core.peers.call(node, CREATE, Create(major), deadline=deadline_in(CREATE_S))
            return
        except RefusedError as error:
            if error.stable_code != "postgres.unfit":
                raise
            unfit.append(f"{members[node].name} cannot run it: {error.why}")
    if unfit:
        raise RefusedError(WHAT, why="; ".join(unfit), hint="add an always-on node that can", code="postgres.unfit")
    raise UnavailableError(WHAT, why="no always-on node is reachable", hint="see `freecloud status`")
