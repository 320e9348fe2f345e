"""The components that the parts of the volume service share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from consensus.ledger.features.volume_records import AppVolumes, Replication, VolumeChange, for_volumes
from consensus.ledger.ledger_state import LedgerState
from consensus.timing import TIMINGS
from daemon.apps.volumes.repositories import Repositories
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded
from mesh.names import NodeId
from scheduler.agent.runner import Runner
from scheduler.manifest.manifest import Manifest, VolumeSpec, decode_manifest
from scheduler.volumes.attachments import Attachments
from scheduler.volumes.contents import Contents
from scheduler.volumes.pacing import Pacing
from scheduler.volumes.steps import scheduled_specs
from scheduler.volumes.tools.tools import VolumeTools

LEDGER_S = 15.0
"""Long enough for an election."""


class UserIndex:
    """Finds the apps that use each app's volumes. It reads all manifests once for each change of the cluster state."""

    def __init__(self) -> None:
        self._applied = -1
        self._users: dict[str, list[Manifest]] = {}

    def of(self, state: LedgerState, app: str) -> Sequence[Manifest]:
        if state.applied != self._applied:
            self._applied, self._users = state.applied, {}
            for name, known in state.apps.items():
                with suppress(UpgradeNeeded):  # this node cannot run that release either
                    manifest = decode_manifest(state.releases[name, known.current].manifest)
                    self._users.setdefault(manifest.volume_app, []).append(manifest)
        return self._users.get(app, ())


@dataclass(frozen=True, slots=True)
class VolumeContext:
    """The node's components that volumes need, with shortcuts to the cluster state."""

    core: NodeCore
    runner: Runner
    attachments: Attachments
    contents: Contents
    tools: VolumeTools
    repositories: Repositories
    saving: set[str]  # the apps whose scheduled snapshot is being taken
    index: UserIndex
    pacing: Pacing

    @property
    def me(self) -> NodeId:
        return self.core.identity.node_id

    @property
    def patience(self) -> float:
        """The factor by which this node's `timing` setting lengthens timeouts."""
        return TIMINGS[self.core.config.network.timing].raft_factor

    def name_of(self, node: NodeId) -> str:
        return self.core.ledger.state.members[node].name

    def replications(self) -> dict[str, Replication]:
        """Return the members of each app that has replicated volumes."""
        records = self.core.ledger.state.volumes.apps.values()
        return {each.app: each.replication for each in records if each.replication is not None}

    def replication_with(self, app: str, member_id: str) -> Replication | None:
        """Return an app's members, if one of them has this id."""
        if (record := self.record(app)) is None or record.replication is None:
            return None
        return record.replication if any(each.id == member_id for each in record.replication.members) else None

    async def read_barrier(self) -> None:
        await self.core.ledger.read_barrier(deadline=deadline_in(LEDGER_S))

    def record(self, app: str) -> AppVolumes | None:
        return self.core.ledger.state.volumes.apps.get(app)

    async def latest_record(self, app: str) -> AppVolumes | None:
        """Read an app's volumes linearizably."""
        await self.read_barrier()
        return self.record(app)

    def specs(self, app: str) -> dict[str, VolumeSpec]:
        """Return the volumes that the app's current release names. Those that only others name have no `size`."""
        return scheduled_specs(self.users(app))

    def users(self, app: str) -> Sequence[Manifest]:
        """Return the current manifests that have or mount the app's volumes."""
        return self.index.of(self.core.ledger.state, app)

    async def propose(self, change: VolumeChange) -> str:
        """Commit a change, wait until this node has applied it, and return the result's detail."""
        deadline = deadline_in(LEDGER_S)
        committed = await self.core.ledger.propose(for_volumes(change), deadline=deadline)
        await self.core.ledger.wait_index(committed.index, deadline=deadline)
        return committed.detail

    def waiter(self) -> Callable[[float], Awaitable[None]]:
        return self.core.change_signal.reader()
