"""The declaration of a feature of a trusted node. `daemon.startup.features` lists them all."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import field
from typing import TYPE_CHECKING, Any

from consensus.ledger.records import Member
from daemon.backup.secret_kinds import Treatment
from daemon.base.tasks import Work
from daemon.documents.nodes import NodeLeaving
from daemon.documents.status import Status
from mesh.dataclass import dataclass
from mesh.names import NodeId

if TYPE_CHECKING:
    from daemon.api.operations import Operation
    from daemon.api.services import Services
    from daemon.cluster.stop_report import StopReport

Progress = Callable[[str], Awaitable[None]]
"""Shows the user a line of progress."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """A recovery from a lost quorum that has just been made."""

    survivors: Collection[NodeId]
    leader: NodeId
    were_part_time: bool  # no always-on node survived


@dataclass(frozen=True, slots=True)
class NodeHooks:
    """A feature's part in stopping this node, and in draining, changing, removing or losing any node.

    Args:
        stop_warnings: Describes what the other nodes would lose if this one stopped now. It changes nothing and does
            not wait. `down` prints them.
        check_stop: Adds what a stop of this node would interrupt or endanger now. It does not wait; `status` calls it.
        probe_stop: Like `check_stop`, but it asks other nodes. It is called first, and only if the mesh has a leader.
        hand_over: Waits, for a bounded time, until other nodes have taken over. This node is draining by then.
        before_stop: Saves what stays on this node, and returns warnings. The mesh has a leader and another live node.
        drain_warnings: Returns the warnings of the request that starts a drain.
        drain_progress: Fills in the feature's field and warnings. Returns whether anything has yet to move.
        check_part_time: Raises RefusedError if the member must stay always-on.
        part_time_progress: Returns what has yet to move off a part-time member, and warnings.
        check_removal: Raises RefusedError if the feature needs the member. It is called before the removal changes
            anything, and again once the cluster state is known to be current.
        check_copies: Raises RefusedError if the member's data has too few other copies. Returns the nodes that hold
            them; the removal fails if one of those is removed first.
        removal_notices: Returns what the user has to do after the removal. It is called before it, also with `--force`.
        recovery_preview: Returns a sentence for the preview of a recovery with these survivors, or "".
        after_recovery: Continues without the lost nodes if it can. Returns a sentence for the user, or "".
    """

    stop_warnings: Callable[[Services], list[str]] | None = None
    check_stop: Callable[[Services, StopReport], None] | None = None
    probe_stop: Callable[[Services, StopReport], Awaitable[None]] | None = None
    hand_over: Callable[[Services, Progress], Awaitable[None]] | None = None
    before_stop: Callable[[Services, Progress], Awaitable[list[str]]] | None = None
    drain_warnings: Callable[[Services, Member], Awaitable[list[str]]] | None = None
    drain_progress: Callable[[Services, Member, NodeLeaving], Awaitable[bool]] | None = None
    check_part_time: Callable[[Services, Member], Awaitable[None]] | None = None
    part_time_progress: Callable[[Services, Member], Awaitable[tuple[list[str], list[str]]]] | None = None
    check_removal: Callable[[Services, Member], Awaitable[None]] | None = None
    check_copies: Callable[[Services, Member], Awaitable[frozenset[NodeId]]] | None = None
    removal_notices: Callable[[Services, Member], list[str]] | None = None
    recovery_preview: Callable[[Services, Collection[NodeId]], str] | None = None
    after_recovery: Callable[[Services, Recovery], Awaitable[str]] | None = None


@dataclass(frozen=True, slots=True)
class Feature:
    """Everything that a feature adds to a node, apart from its service in `Services`.

    Args:
        operations: Its routes.
        tasks: Its background tasks by name, which start with the API. Each function returns the work to supervise.
        app_tasks: Like `tasks`, but they start when the mesh has readmitted the node, and it runs apps.
        warnings: The sources of its warnings in `status`, by the subject that `status` names if a source fails.
        extend_status: Adds its fields to `status`, after all warnings have been collected.
        node_hooks: Returns its hooks, or None while the mesh does not use the feature. It may import their module.
        secret_kinds: What a backup does with its internal secrets, by the prefix of their names.
        backup: The name of the module whose `RULES` save and restore its data. The first backup imports it.
    """

    name: str
    operations: tuple[Operation[Any], ...] = ()
    tasks: Mapping[str, Callable[[Services], Work]] = field(default_factory=dict)
    app_tasks: Mapping[str, Callable[[Services], Work]] = field(default_factory=dict)
    warnings: Mapping[str, Callable[[Services], Iterable[str]]] = field(default_factory=dict)
    extend_status: Callable[[Services, Status], None] | None = None
    node_hooks: Callable[[Services], NodeHooks | None] | None = None
    secret_kinds: Mapping[str, Treatment] = field(default_factory=dict)
    backup: str = ""


def node_hooks(services: Services) -> Iterator[NodeHooks]:
    """Yield the hooks of the features that the mesh uses now."""
    for feature in services.features:
        if feature.node_hooks is not None and (hooks := feature.node_hooks(services)) is not None:
            yield hooks
