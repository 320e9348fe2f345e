"""The folder of an ended replica, and the rules that say who takes it over and how long it waits. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from consensus.ledger.records import MemberStatus, ReleaseState
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded
from mesh.names import NodeId
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.planning.rollout import wanted
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

KEEP_DAYS = 7
KEEP_S = KEEP_DAYS * 24 * 3600

PER_APP_MAX, PER_NODE_MAX = 20, 200
"""The numbers of replicas whose files one node keeps after their release has gone."""

LARGE_BYTES = 1024 * 1024
"""Smaller sets of files stay on a disk that is nearly full, because deleting them would not help."""

TAKEN = ".taken"
"""The suffix of the links that `scheduler.agent.kept.takeover` leaves in a kept folder."""

VOLUMES_NOTE = "volume-folders"
"""The file in a kept folder that has the `volume_folders` of its replica's end."""

_NAME = re.compile(r"\.(kept|spent)\.([a-z0-9-]+-\d+)\.([0-9a-f]{16})\.(\d+)")


@dataclass(frozen=True, slots=True)
class KeptFolder:
    """The folder of an ended replica. Its name holds all fields but the plan, so that one rename changes them."""

    apps: Path
    replica_id: str
    id: str
    since_s: int  # Unix time
    is_spent: bool  # no replica may take it over
    plan: ReplicaPlan | None  # None if its record is damaged

    @property
    def folder(self) -> ReplicaFolder:
        state = "spent" if self.is_spent else "kept"
        return ReplicaFolder(self.apps / f".{state}.{self.replica_id}.{self.id}.{self.since_s}")

    @property
    def app(self) -> str:
        return self.replica_id.rpartition("-")[0]

    @property
    def number(self) -> int:
        return _number(self.replica_id)


def parse_name(path: Path) -> KeptFolder | None:
    """Return the kept folder at this path, without its plan, or None if it is something else."""
    if (match := _NAME.fullmatch(path.name)) is None:
        return None
    return KeptFolder(path.parent, match[2], match[3], int(match[4]), match[1] == "spent", None)


def is_replica_id(name: str) -> bool:
    return bool(re.fullmatch(r"[a-z0-9-]+-\d+", name))


def _number(replica_id: str) -> int:
    return int(replica_id.rpartition("-")[2])


def is_successor(old: ReplicaPlan, new: ReplicaPlan) -> bool:
    """Return whether a replica continues another one's release.

    The numbers of releases and replicas begin anew when an app is removed and deployed again.
    """
    if (old.app, old.release, old.bundle) != (new.app, new.release, new.bundle) or _images(old) != _images(new):
        return False
    if old.replica_id == new.replica_id:
        return old.assignment_index == new.assignment_index
    return _number(old.replica_id) < _number(new.replica_id) and old.assignment_index < new.assignment_index


def _images(plan: ReplicaPlan) -> object:
    return None if plan.container is None else plan.container.images


def suits(kept: KeptFolder, plan: ReplicaPlan) -> bool:
    """Return whether a replica may take over a folder."""
    if kept.is_spent:
        return False
    return kept.replica_id == plan.replica_id if kept.plan is None else is_successor(kept.plan, plan)


def choose(folders: Iterable[KeptFolder], plan: ReplicaPlan, claimed: Collection[str]) -> KeptFolder | None:
    """Return the folder that a replica takes over: its own or its predecessor's, or else the newest.

    Args:
        claimed: The replicas that are assigned to this node, and those that they replace.
    """
    suitable = [each for each in folders if suits(each, plan)]
    own = [each for each in suitable if each.replica_id in (plan.replica_id, plan.replaces)]
    free = [each for each in suitable if each.replica_id not in claimed]
    return max(own or free, key=lambda each: each.number, default=None)


def expects_successor(state: LedgerState, me: NodeId, plan: ReplicaPlan) -> bool:
    """Return whether the leader may still place a replica on this node that takes over this one's folder."""
    app, release = state.apps.get(plan.app), state.releases.get((plan.app, plan.release))
    if app is None or release is None or release.bundle != plan.bundle or _number(plan.replica_id) >= app.next_replica:
        return False
    if me in state.members and state.members[me].status is MemberStatus.DRAINING:
        return False
    if volume_folders(state, plan) and state.volumes.apps[plan.volume_app].node != me:
        return False  # if the volumes return, this folder's files are older than theirs, and must not replace them
    if plan.release != app.current:  # a rollout that fails returns to it
        return app.state is not ReleaseState.STABLE and plan.release == app.previous_stable
    if (manifest := current_manifest(state, plan.app)) is None:
        return True
    since = state.runs.of(plan.app).restart_index
    own = [each for each in state.assignments.values() if (each.app, each.release) == (plan.app, plan.release)]
    placed = sum(each.index >= since for each in own)
    return state.runs.is_stopped(plan.app) or placed < max(wanted(app, manifest), 1)


def volume_folders(state: LedgerState, plan: ReplicaPlan) -> bytes | None:
    """Identify a replica's volumes and their folders, or return None if one has none. New content gets a new folder."""
    record, lines = state.volumes.apps.get(plan.volume_app), []
    for spec in plan.volumes:
        if record is None or (volume := record.volume(spec.name)) is None:
            return None
        lines.append(f"{spec.name}.{volume.folder} {spec.kind} {spec.path}")
    return "\n".join(sorted(lines)).encode()


def current_manifest(state: LedgerState, app: str) -> Manifest | None:
    """Return the manifest of an app's current release; None if there is none, or a newer version wrote it."""
    if app not in state.apps:
        return None
    try:
        return decode_manifest(state.releases[app, state.apps[app].current].manifest)
    except UpgradeNeeded:
        return None


@dataclass(frozen=True, slots=True)
class SetAside:
    """The files of one replica that a node keeps for a limited time."""

    id: str
    app: str
    expires_s: float  # Unix time
    size_bytes: int


def due_to_go(kept: Iterable[SetAside], now_s: float, *, is_disk_low: bool) -> dict[str, str]:
    """Return the ids of the files that a node must delete now, each with the reason.

    On a disk that is nearly full the largest go, one at a time, so that the caller can measure again.
    """
    due: dict[str, str] = {}
    staying: list[SetAside] = []
    for each in sorted(kept, key=lambda each: each.expires_s, reverse=True):
        if each.expires_s <= now_s:
            due[each.id] = f"{KEEP_DAYS} days have passed"
        elif sum(other.app == each.app for other in staying) >= PER_APP_MAX:
            due[each.id] = f"a node keeps the files of at most {PER_APP_MAX} replicas of one app"
        elif len(staying) >= PER_NODE_MAX:
            due[each.id] = f"a node keeps the files of at most {PER_NODE_MAX} replicas"
        else:
            staying.append(each)
    large = [each for each in staying if each.size_bytes >= LARGE_BYTES]
    if is_disk_low and large and not due:
        due[max(large, key=lambda each: each.size_bytes).id] = "the node's disk is nearly full"
    return due
