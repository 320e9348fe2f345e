"""Clusters that need no network namespace, so that any user can run them beside a real node and beside each other.

The nodes use loopback only. They have ports, state directories and a HOME of their own, and download nothing.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from scheduler.agent.replica_files import ReplicaFolder
from scheduler.runtimes.process import read_record
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.free_ports import HOST, LISTENERS, reserve_ports
from tests.e2e.leftovers import processes_of
from tests.providers.double import NO_PROVIDERS

SETTINGS = NO_PROVIDERS | {
    "FREECLOUD_DISCOVERY": "none",
    "FREECLOUD_WEBRTC": "none",
    "FREECLOUD_PACKAGE_MIRROR": "none",
    "FREECLOUD_UNSANDBOXED": "true",  # applies only on a machine where no sandbox works
}


class LoopbackCluster(Cluster):
    """A cluster whose nodes keep their reserved ports until it is stopped."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        (user := folder / "user").mkdir()
        places = ("HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME")
        self.environment = SETTINGS | dict.fromkeys(places, str(user))
        self._reservations = ExitStack()
        self._created: list[Daemon] = []

    def new_node(self, name: str) -> Daemon:
        node = super().new_node(name)
        for listener, port in zip(LISTENERS, reserve_ports(self._reservations), strict=True):
            node.environment[f"FREECLOUD_{listener}"] = f"{HOST}:{port}"
        self._created.append(node)
        return node

    def stop(self) -> None:
        """Kill all nodes, including those that failed to join, and remove their apps' secrets from memory."""
        with self._reservations:
            for node in self._created:
                node.destroy()
            for replica in self.folder.glob("*/apps/*/"):
                if (run := read_record(ReplicaFolder(replica).run)) and run.secrets_folder:
                    shutil.rmtree(run.secrets_folder, ignore_errors=True)  # gone already if the run has ended
            wait_until("no process of the cluster is left", self._has_ended)

    def _has_ended(self) -> bool:
        assert not (left := processes_of(self.folder)), left
        return True


@contextmanager
def loopback_cluster() -> Iterator[Cluster]:
    """Yield an empty cluster. Its folder is in /tmp, because TMPDIR may be too long for the path of a socket."""
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder:
        made = LoopbackCluster(Path(folder))
        try:
            yield made
        finally:
            made.stop()
