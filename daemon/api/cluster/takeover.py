"""The routes and warnings of a takeover in a mesh with two always-on nodes. `daemon.api.takeover` has the handlers."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial

import trio

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.records import Member
from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import Services
from daemon.cluster.member_status import observed
from daemon.cluster.set_aside import SET_ASIDE, on_data_disk, set_aside_folders
from daemon.cluster.sync_times import other_of_two
from daemon.cluster.takeover_mark import TakeoverMark, active_mark
from daemon.documents.recovery import Takeover, TakeoverPlan
from daemon.web.answers import LINES
from daemon.web.validation import schema
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.names import NodeId

TAKE_OVER = schema(("mesh_id", "plan"), mesh_id="string", plan="string", accept_loss="boolean")

LOOK_EVERY_S = 10.0


def unfinished_takeover(services: Services) -> TakeoverMark | None:
    """Return the mark of a takeover that has recovered the cluster state, and has not finished its other steps."""
    mark = active_mark(services.home, services.ledger.state)
    return mark if mark is not None and mark.epoch < services.ledger.status().epoch else None


def answers(services: Services, node: NodeId) -> bool:
    """Check whether a node responds now. Gossip takes longer to give up on it."""
    return services.peers.silent_s(node) < UNRESPONSIVE_S


def new_mark(services: Services, lost: Member) -> TakeoverMark:
    server = services.ledger.state.postgres.server
    copy = None if server is None else server.member_on(lost.node_id)
    return TakeoverMark(lost.node_id, services.ledger.status().epoch, "" if copy is None else copy.id)


def node_to_take_over(services: Services, survivors: Collection[NodeId], *, has_leader: bool) -> Member | None:
    """Return the node whose work `freecloud recover` takes over, or None if this recovery is not a takeover."""
    state = services.ledger.state
    if (mark := unfinished_takeover(services)) is not None:
        return state.members[mark.node]
    other = other_of_two(state, services.identity.node_id)
    return None if has_leader or other is None or other.node_id in survivors else other


async def publish_set_aside(services: Services) -> None:
    """Tell the other nodes for as long as this one has set-aside changes. Only a restart of the node adds any."""
    while await trio.to_thread.run_sync(set_aside_folders, services.home):
        services.own_record.set_lasting_conditions([SET_ASIDE])
        await trio.sleep(LOOK_EVERY_S)
    services.own_record.set_lasting_conditions([])


def status_warnings(services: Services) -> Iterator[str]:
    state, me = services.ledger.state, services.identity.node_id
    if (mark := unfinished_takeover(services)) is not None:
        name = state.members[mark.node].name
        yield f"the takeover from {name} has not finished; if it was interrupted, run `freecloud recover` again"
    for folder in set_aside_folders(services.home):
        places = " and ".join(map(str, (folder, *on_data_disk(folder))))
        yield (
            f"this node has set aside its changes from before it learned of a takeover: the cluster state, SQL tables "
            f"and files are in {places}; delete them when you no longer need them"
        )
    for node, member in state.active_members().items():
        record = observed(services, node).record
        if node != me and record is not None and SET_ASIDE in record.conditions:
            yield f"{member.name} has set aside changes that a takeover gave up; `freecloud status` there says where"
    if other_of_two(state, me) is None:
        return
    for copy in state.postgres.retired:
        if copy.node == me and copy.keep is Keep.ALWAYS and not copy.reason:  # one with a reason has its own warning
            yield (
                f"this node has set aside its former copy of PostgreSQL in {services.home.postgres / copy.id}; "
                f"delete it with `freecloud db postgres discard {copy.id}`"
            )


_handler = partial(LazyHandler, "daemon.api.takeover.handlers")

OPERATIONS = (
    Operation(
        "GET",
        "/v1/takeover",
        "admin",
        "Preview a takeover from the other of two always-on nodes",
        _handler("preview"),
        TakeoverPlan,
    ),
    Operation(
        "POST",
        "/v1/takeover",
        "admin",
        "Take over the cluster state, PostgreSQL and the volumes, and stream the progress",
        _handler("take_over"),
        Takeover,
        TAKE_OVER,
        media_type=LINES,
    ),
)
