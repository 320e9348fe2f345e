"""Clusters that need no network namespace, so that any user can run them beside a real node and beside each other.

The nodes use loopback only. They have ports, state directories and a HOME of their own, and download nothing.
"""

from __future__ import annotations

import errno
import random
import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from scheduler.agent.replica_files import ReplicaFolder
from scheduler.ports import PORT_FIRST
from scheduler.runtimes.process import read_record
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.leftovers import processes_of
from tests.providers.double import NO_PROVIDERS

HOST = "127.0.0.1"
LISTENERS = ("LISTEN", "HTTP", "INGRESS", "SQL", "S3")
BLOCK = len(LISTENERS) + 1

PORTS = range(17_000, PORT_FIRST)
"""Above the ports that a real node takes by default, and below those of apps."""

SETTINGS = NO_PROVIDERS | {
    "FREECLOUD_DISCOVERY": "none",
    "FREECLOUD_WEBRTC": "none",
    "FREECLOUD_PACKAGE_MIRROR": "none",
    "FREECLOUD_UNSANDBOXED": "true",  # applies only on a machine where no sandbox works
}


def port_blocks() -> list[range]:
    """Return blocks of ports outside the ephemeral range, where no connection takes the port of a stopped node."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    blocks = [range(first, first + BLOCK) for first in PORTS[:-BLOCK:BLOCK]]
    return [block for block in blocks if block[-1] < low or block[0] > high] or blocks


def _bind(stack: ExitStack, port: int, kind: socket.SocketKind) -> None:
    stack.enter_context(socket.socket(socket.AF_INET, kind)).bind((HOST, port))


def reserve_ports(reservations: ExitStack) -> range:
    """Return a free port for each listener. The block's first port stays bound, which keeps other test runs out."""
    blocks = port_blocks()
    random.SystemRandom().shuffle(blocks)
    for block in blocks:
        with ExitStack() as guard, ExitStack() as probes:
            try:
                _bind(guard, block[0], socket.SOCK_STREAM)
                for port in block[1:]:
                    _bind(probes, port, socket.SOCK_STREAM)
                    _bind(probes, port, socket.SOCK_DGRAM)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                continue
            reservations.enter_context(guard.pop_all())
            return block[1:]
    raise AssertionError(f"no {BLOCK} consecutive ports are free from {PORTS[0]} to {PORTS[-1]}")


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
