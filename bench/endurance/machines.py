"""The machines of the endurance run. Each has a network namespace, and each trusted node an ext4 disk of its own."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from bench.meshes import scratch
from bench.processes import PROC, processes
from mesh.errors import FreecloudError
from tests.e2e.cluster import wait_until
from tests.e2e.hosted import Service
from tests.e2e.internet import Internet, Machine, Node, internet
from tests.e2e.leftovers import node_id, remove_groups
from tests.e2e.mounts import PowerDisk

DISK_BYTES = 6 << 30
COMMAND_S = 600
EVIDENCE = ("status", "nodes", "events", "alerts", "apps/site", "apps/front", "apps/redis", "db/postgres", "volumes")


class Mesh:
    """Three servers, a laptop and a hosted node. The first server is never killed, so that its leaks would show."""

    def __init__(self, net: Internet, stack: ExitStack, environment: Mapping[str, str]) -> None:
        self.net, self.environment, self._stack = net, environment, stack
        self.disks: dict[str, PowerDisk] = {}
        self.servers = [self.add("n1", "open"), self.add("n2", "open"), self.add("n3", "cone")]
        self.laptop = self.add("laptop", "symmetric")
        self.trusted = [*self.servers, self.laptop]
        self.visitor = net.machine("open")

    def add(self, name: str, network: str) -> Node:
        """Add a machine with a disk, and return its node, which has not started."""
        disk = self.disks[name] = PowerDisk(self.net.folder / name)
        disk.make(DISK_BYTES)
        self._stack.callback(disk.remove)
        node = self.net.node(self.net.machine(network), name)
        node.home = disk.folder / "home"
        node.environment |= self.environment
        self._stack.callback(kill_machine, node)
        return node

    def start(self) -> None:
        first = self.servers[0]
        for node in self.trusted:
            flags = ("--listen", f"{node.machine.address}:6700", *(["--part-time"] if node is self.laptop else []))
            done = node.up(*flags) if node is first else node.join(self.net.cluster.token(), *flags)
            assert done.status == 0, done.err
        self.net.cluster.wait_voters()
        self.provider = self._stack.enter_context(closing(Service.add(self.net, first, "hosted")))
        self.provider.variables |= self.environment
        self.hosted = self.provider.start()

    def restart(self, node: Node) -> None:
        """Start a daemon again, as a service manager or the provider does. A hosted node gets an empty disk."""
        if node is self.hosted:
            self.hosted = self.provider.start()
        else:
            done = node.up()
            assert done.status == 0, f"{node.name} did not start again: {done.err}"

    def problems(self) -> list[str]:
        """Return the reasons why the mesh is not fully healthy."""
        found = []
        for node in self.trusted:
            status = node.status()
            if not status["quorum"]["has_quorum"] or len(status["quorum"]["voters"]) != len(self.servers):
                found.append(f"{node.name} reports {status['quorum']}")
            if status["nodes"].get("alive") != len(self.trusted) + 1:
                found.append(f"{node.name} counts the nodes as {status['nodes']}")
            if status["apps"]["healthy"] < status["apps"]["replicas"]:
                found.append(f"{node.name} counts the apps as {status['apps']}")
        server = self.servers[0].client.get("/v1/db/postgres")
        working = [each["role"] for each in server["members"] if each["state"] in ("serving", "streaming")]
        if not server["in_sync"] or working != ["primary", "standby", "spare"]:
            found.append(f"PostgreSQL has {server['members']}")
        return found

    def save_evidence(self, folder: Path) -> None:
        """Save each node's logs and its view of the mesh."""
        for node in self.net.cluster.nodes:
            (folder / node.name).mkdir(parents=True, exist_ok=True)
            for log in (*node.home.glob("*.log*"), *self.net.folder.glob(f"{node.name}.log")):
                shutil.copy(log, folder / node.name)
            for route in EVIDENCE if node.pid and node.name in self.disks else ():
                try:
                    text = json.dumps(node.client.get(f"/v1/{route}"), indent=1)
                except FreecloudError as error:
                    text = str(error)
                (folder / node.name / f"{route.replace('/', '-')}.json").write_text(text)


@contextmanager
def started_mesh(environment: Mapping[str, str], evidence: Path) -> Iterator[Mesh]:
    with scratch() as folder, internet(folder) as net, ExitStack() as stack:
        mesh = Mesh(net, stack, environment)
        try:
            mesh.start()
            yield mesh
        finally:
            mesh.save_evidence(evidence)


def command(node: Node, *words: str) -> str:
    """Run a command that may take minutes and must succeed, and return what it printed."""
    with node.begin(*words) as process:
        try:
            printed = "".join(process.communicate(timeout=COMMAND_S))
        finally:
            process.kill()
    assert process.returncode == 0, f"`{' '.join(words[:2])}` on {node.name} failed: {printed[-1500:]}"
    return printed


def processes_on(machine: Machine) -> set[int]:
    """Return the processes in a machine's namespace and their descendants, without those that hold the namespace."""
    everything, holder = processes(), machine.namespace.pid
    namespace, found = Path(machine.namespace.path).readlink(), set()
    for pid, process in everything.items():
        with suppress(OSError):  # it has ended
            if (PROC / f"{pid}/ns/net").readlink() == namespace and holder not in (pid, process.parent):
                found.add(pid)
    found.discard(os.getpid())
    while children := {pid for pid, process in everything.items() if process.parent in found} - found:
        found |= children
    return found


def signal_machine(machine: Machine, number: signal.Signals) -> bool:
    """Signal every process of a machine, and return whether it had any."""
    pids = processes_on(machine)
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
    return bool(pids)


def kill_machine(node: Node) -> None:
    signal_machine(node.machine, signal.SIGSTOP)  # so that no process reacts to the end of another
    wait_until(f"the processes of {node.name} end", lambda: not signal_machine(node.machine, signal.SIGKILL))
    remove_groups(node_id(node.home))
