"""Starts and stops a keeper's work on the folders that standalone nodes have at its remotes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import trio

from daemon.cluster.core import NodeCore
from daemon.edge.standalone.folder import Bucket
from daemon.edge.standalone.publisher import Publisher, delete_folder
from daemon.edge.standalone.state import running_keepers
from mesh.names import NodeId
from scheduler.bundles.transfer import BundleExchange


class FolderTasks:
    """Runs one task for each folder that this node is to write or to empty.

    Args:
        room_bytes: Returns the space that a remote's cap leaves beside its chunks.
    """

    def __init__(self, core: NodeCore, bundles: BundleExchange, room_bytes: Callable[[str], int]) -> None:
        self._core = core
        self._bundles = bundles
        self._room_bytes = room_bytes
        self._tasks: dict[tuple[str, bool, Bucket], trio.CancelScope] = {}  # by folder, whether it is used, and client

    def refresh(self, buckets: Mapping[str, Bucket]) -> None:
        """Match the tasks to the cluster state, given the remotes of which this node is a keeper."""
        core, state, me = self._core, self._core.ledger.state, self._core.identity.node_id
        wanted: dict[tuple[str, bool, Bucket], Callable[[], Awaitable[None]]] = {}
        for node_id, folder in state.standalone.nodes.items():
            running = running_keepers(core, folder.remote)
            listed = [each for each in running if each in state.hosted[node_id].listed]  # the node accepts only these
            if (bucket := buckets.get(folder.remote)) is not None and (listed or running)[:1] == [me]:
                wanted[folder.name, True, bucket] = partial(self._publish, node_id, folder.name, bucket)
        for name, remote in state.standalone.unused.items():
            if (bucket := buckets.get(remote)) is not None and running_keepers(core, remote)[:1] == [me]:
                wanted[name, False, bucket] = partial(delete_folder, core, bucket, name)
        for key in self._tasks.keys() - wanted.keys():
            self._tasks.pop(key).cancel()
        for key in wanted.keys() - self._tasks.keys():
            self._tasks[key] = core.tasks.start("standalone nodes", wanted[key])

    async def _publish(self, node_id: NodeId, name: str, bucket: Bucket) -> None:
        standalone = self._core.ledger.state.standalone
        if (folder := standalone.nodes.get(node_id)) is None or folder.name != name:
            return
        remote = folder.remote

        def room_bytes() -> int:
            others = (each for each in standalone.nodes.values() if each.remote == remote and each.name != name)
            return self._room_bytes(remote) - sum(each.contents.size_bytes for each in others)

        await Publisher(self._core, node_id, bucket, self._bundles, room_bytes).run()
