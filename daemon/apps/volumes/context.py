"""The components that the parts of the volume service share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from consensus.ledger.volume_records import AppVolumes, VolumeChange, for_volumes
from daemon.apps.volumes.repositories import Repositories
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.agent.runner import Runner
from scheduler.manifest.manifest import VolumeSpec, decode_manifest
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes.attachments import Attachments
from scheduler.volumes.tools.tools import VolumeTools

LEDGER_S = 15.0
"""Long enough for an election."""


@dataclass(frozen=True, slots=True)
class VolumeContext:
    """The node's components that volumes need, with shortcuts to the cluster state."""

    core: NodeCore
    runner: Runner
    sandbox: Sandbox
    attachments: Attachments
    tools: VolumeTools
    repositories: Repositories
    saving: set[str]  # the apps whose scheduled snapshot is being taken

    @property
    def me(self) -> NodeId:
        return self.core.identity.node_id

    def record(self, app: str) -> AppVolumes | None:
        return self.core.ledger.state.volumes.apps.get(app)

    async def latest_record(self, app: str) -> AppVolumes | None:
        """Read an app's volumes linearizably."""
        await self.core.ledger.read_barrier(deadline=deadline_in(LEDGER_S))
        return self.record(app)

    def specs(self, app: str) -> dict[str, VolumeSpec]:
        """Return the volumes that the app's current release names."""
        state = self.core.ledger.state
        if app not in state.apps:
            return {}
        return {
            spec.name: spec for spec in decode_manifest(state.releases[app, state.apps[app].current].manifest).volumes
        }

    async def propose(self, change: VolumeChange) -> str:
        """Commit a change, wait until this node has applied it, and return the result's detail."""
        deadline = deadline_in(LEDGER_S)
        committed = await self.core.ledger.propose(for_volumes(change), deadline=deadline)
        await self.core.ledger.wait_index(committed.index, deadline=deadline)
        return committed.detail

    def waiter(self) -> Callable[[float], Awaitable[None]]:
        return self.core.pulse.reader()
