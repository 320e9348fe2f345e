"""Tells from the cluster state whether a standalone node could start its apps from its bucket."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from consensus.ledger.features.standalone import Folder
from consensus.ledger.ledger_state import LedgerState
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.documents.hosted import NodeBucket
from daemon.edge.hosted import MEMBERS, STANDALONE
from daemon.edge.standalone.wanted import wanted_for
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.providers.remote_entries import entry_of

Condition = Literal["current", "behind", "failing"]


@dataclass(frozen=True, slots=True)
class BucketState:
    """The state of a standalone node's folder.

    It is `current` if the node would start from it with its present orders, `behind` while that is being brought about,
    and `failing` if something stands in the way.
    """

    state: Condition
    reason: str  # empty if it is current
    remote: str
    saved_apps: tuple[str, ...] = ()  # apps on the node that start without building
    unsaved_apps: tuple[str, ...] = ()  # the other apps on the node


def is_standalone(state: LedgerState, node_id: NodeId) -> bool:
    return node_id in state.standalone.nodes


def bucket_state(services: NodeCore, node_id: NodeId) -> BucketState:
    """Return the state of the folder of a node that `is_standalone`. This needs no quorum and asks no other node."""
    state = services.ledger.state
    folder = state.standalone.nodes[node_id]
    try:
        wanted = wanted_for(state, node_id, SealedSecrets(services.ledger, services.keys).plain)
    except FreecloudError as error:
        return BucketState("behind", f"this node cannot derive its orders: {error.what}", folder.remote)
    unsaved = {app for index, app in wanted.replicas.items() if index not in folder.contents.built}
    condition, reason = _condition(services, node_id, folder, folder.contents.digest == wanted.digest, bool(unsaved))
    saved = set(wanted.replicas.values()) - unsaved
    return BucketState(condition, reason, folder.remote, tuple(sorted(saved)), tuple(sorted(unsaved)))


def bucket_document(core: NodeCore, node_id: NodeId) -> NodeBucket:
    folder, found = core.ledger.state.standalone.nodes[node_id], bucket_state(core, node_id)
    return {
        "remote": folder.remote,
        "folder": folder.name,
        "public_url": folder.public_url or None,
        "state": found.state,
        "reason": found.reason,
        "saved_apps": list(found.saved_apps),
        "unsaved_apps": list(found.unsaved_apps),
        "size_bytes": folder.contents.size_bytes,
    }


def running_keepers(core: NodeCore, remote: str) -> list[NodeId]:
    """Return the keepers of a remote that are running, in the order of its vault entry."""
    vault = core.ledger.state.vault
    entry = vault.entries.get(entry_of(remote))
    keepers = vault.keepers_of(entry) if entry else ()
    return [each for each in keepers if observed(core, each).state in ("alive", "suspect")]


def standalone_warnings(core: NodeCore) -> Iterator[str]:
    """Yield a warning for each folder that is not current, lacks a build, or cannot be emptied."""
    state = core.ledger.state
    for node_id in sorted(state.standalone.nodes):
        name, found = state.members[node_id].name, bucket_state(core, node_id)
        if found.state != "current":
            yield f"the bucket of standalone node {name} is {found.state}: {found.reason}"
        elif found.unsaved_apps:
            yield f"the bucket of standalone node {name} has no build of {', '.join(found.unsaved_apps)} yet"
    for remote in sorted(set(state.standalone.unused.values())):
        yield f"remote {remote} still has objects of a former standalone node; its keeper deletes them when it can"


def _condition(
    core: NodeCore, node_id: NodeId, folder: Folder, has_orders: bool, lacks_builds: bool
) -> tuple[Condition, str]:
    state, contents = core.ledger.state, folder.contents
    name, members = state.members[node_id].name, state.active_members()
    has_orders &= contents.signer in members
    if (not has_orders or lacks_builds) and not running_keepers(core, folder.remote):
        advice = f"start one, or run `freecloud vault allow {entry_of(folder.remote)} --on NODE`"
        return "failing", f"no keeper of remote {folder.remote} is running; {advice}"
    if contents.problem:
        return "failing", contents.problem
    if not has_orders:
        return "behind", "the node's newest orders are not there yet"
    if contents.signer not in state.hosted[node_id].listed:
        keeper = members[NodeId(contents.signer)].name
        return "failing", f"its keeper {keeper} is not in the node's {MEMBERS}; run `freecloud nodes refresh {name}`"
    if not contents.is_configured:
        return "behind", f"the node has not started with its {STANDALONE} yet"
    return ("failing", contents.node_problem) if contents.node_problem else ("current", "")
