"""The owner's machines. Each has a network namespace, an ext4 disk, sshd, an installed wheel and keepalived."""

from __future__ import annotations

import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bench.endurance.faults import drop_unsynced
from bench.endurance.machines import signal_machine
from bench.meshes import MANIFEST
from cli.service.processes import stop_apps
from daemon.config.home import Home
from tests.e2e import sshd
from tests.e2e.background_worker import AtWork
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.keepalived import FLOATING, Keepalived
from tests.e2e.knot import knot
from tests.e2e.managed_postgres import wait_for_copies
from tests.e2e.mounts import PowerDisk
from tests.e2e.namespaces import network
from tests.e2e.pebble import DAY_S, Pebble
from tests.e2e.reference import lan
from tests.e2e.reference.commands import run
from tests.e2e.reference.lan import WILDCARD, LanMesh
from tests.e2e.reference.mesh import ANSWER_S, NODES, ReferenceMesh, installed_mesh
from tests.e2e.reference.programs import OLDER, export_older
from tests.e2e.shutdown import AS_SERVICE, shutting_down
from tests.e2e.upgrades import PATH, install, this_build

MANIFESTS = (MANIFEST, *sorted(Path(__file__).with_name("site").glob("*.yaml")))
"""The apps that have a replica on each node."""

DISK_BYTES = 24 << 30
DIRTY_EXPIRE_S = 30.0
"""The default of Linux's vm.dirty_expire_centisecs."""
LIFETIME_S, FIRST_LIFETIME_S = 90 * DAY_S, 360
"""Of certificates. If the run has a renewal, the first one is short, so that it becomes due."""


def missing(only: Sequence[str]) -> str | None:
    """Return the reason why these machines cannot run here, or None."""
    no_sshd = None if sshd.SSHD.exists() else "openssh-server is not installed"
    return lan.missing(only) or no_sshd or (None if PowerDisk.works() else "needs loop devices and mkfs.ext4")


class Authority(Pebble):
    """A certificate authority that can start again with another lifetime. Clients trust all roots that it has had."""

    def __init__(self, folder: Path, dns_server: str) -> None:
        folder.mkdir()
        super().__init__(folder)
        self.running, self._dns_server = ExitStack(), dns_server

    def issue_for(self, lifetime_s: int) -> None:
        self.running.close()
        earlier = self.root
        self.start(self.running, lifetime_s, self._dns_server)
        self.root += earlier


class HomeMesh(LanMesh):
    """The dictionaries have the present machine of each node's name."""

    ca: Authority

    def __init__(self, *arguments: Any, wheel: Path, logs: Path, **lan_parts: Any) -> None:
        super().__init__(*arguments, **lan_parts)
        self.wheel, self._logs = wheel, logs
        self.disks: dict[str, PowerDisk] = {}
        self.boxes: dict[str, sshd.Machine] = {}
        self.keepers: dict[str, Keepalived] = {}
        self._mounting = threading.Lock()

    @property
    def folder(self) -> Path:
        return self._folder

    def restore(self, archive: Path, count: int = NODES) -> None:
        """Restore a backup on new machines. Their mesh gets the name from it."""
        ReferenceMesh.start(self, count)
        run(self.node, "backup", "restore", archive)
        self.float_address()

    def add_domain(self, name: str) -> None:
        """Deploy the further apps first, because the certificate's lifetime starts with the first domain."""
        for manifest in MANIFESTS:
            run(self.node, "deploy", "--manifest", manifest)
        super().add_domain(name)

    def install(self, name: str, *words: object) -> None:
        """Install an older version if there is one, so that the catalog has an update."""
        if name in OLDER:
            export_older(self.node, name, self._folder / name)
            words = ("--from", self._folder / name)
        super().install(name, *words)

    def schedule_backups(self) -> None:
        run(self.node, "backup", "schedule", "set", self.backups, "--every", "24h", "--incremental")
        self._wait_for_backup()

    def float_address(self) -> None:
        """Start keepalived on all machines, and point the name at its address."""
        for node in self.cluster.nodes:
            self._add_keepalived(node)
        run(self.node, "dns", "add", WILDCARD, "--address", FLOATING, "--replace")
        wait_until("the name has the floating address", lambda: self.server.values(WILDCARD) == {FLOATING})

    def give_address(self, node: Daemon) -> None:
        others = [keeper for name, keeper in self.keepers.items() if name != node.name]
        for keeper in others:
            keeper.stop()
        try:
            wait_until(f"{node.name} has the address", lambda: self.keepers[node.name].holds_address)
        except AssertionError as error:
            error.add_note(self.keepers[node.name].log()[-2000:])
            raise
        finally:
            for keeper in others:
                keeper.start()
        wait_until("the others stand by", lambda: all(keeper.stands_by for keeper in others))

    def shut_down(self, node: Daemon) -> None:
        """Do what systemd does with the units of freecloud and keepalived, and unmount the disk."""
        with shutting_down(self.boxes[node.name].folder / "local-bin"):
            node.signal_daemon(signal.SIGTERM)
            self.keepers[node.name].stop()
            wait_until(f"{node.name} exits", lambda: node.pid is None, 90)
        assert stop_apps(Home(node.home)), f"the apps of {node.name} did not stop"
        self._sync(node)
        self.cut_power(node)

    def cut_power(self, *nodes: Daemon) -> None:
        """Also drop the writes that were not synced."""
        for node in nodes or self.cluster.nodes:
            self._wires.set_cable(node.host, plugged=False)
            signal_machine(node.host, signal.SIGSTOP)
        super().cut_power(*nodes)
        for node in nodes or self.cluster.nodes:
            self._end_processes(node)
            with self._mounting:
                drop_unsynced(self.disks[node.name], node)
            self.keepers[node.name].kill()

    def write_back(self) -> None:
        for node in self.cluster.nodes[:]:
            with self._mounting:
                self._sync(node)

    def power_on(self, *nodes: Daemon) -> None:
        for node in nodes or self.cluster.nodes:
            self.plug_in(node.host)
            self._wires.set_cable(node.host, plugged=True)
            self.boxes[node.name].boot()
            node.prefix = self.boxes[node.name].inside
            self.keepers[node.name].start()
        super().power_on(*nodes)

    @contextmanager
    def unplugged(self, node: Daemon) -> Iterator[None]:
        self._wires.set_cable(node.host, plugged=False)
        try:
            yield
        finally:
            self._wires.set_cable(node.host, plugged=True)

    def replace(self, old: Daemon, join: Sequence[str]) -> None:
        """Run the `join` command of a dead node's replacement on a new machine."""
        new, flags = self._new_node(len(self._wires.hosts))
        for machines in (self.disks, self.boxes):
            machines[old.name] = machines.pop(new.name)
        self.cluster.nodes[self.cluster.nodes.index(old)] = new
        new.name, new.addresses = old.name, run(new, *join, *flags, "--detach", "--json").json["addresses"]
        self._add_keepalived(new)

    def wait_until_healthy(self) -> None:
        """Wait until all apps have their replicas, and any one machine could fail."""

        def is_healthy() -> bool:
            for node in self.cluster.nodes:
                assert self.cluster.alive(node) == NODES, f"{node.name} misses a node"
            for app in self.node.client.get("/v1/apps")["apps"]:
                assert app["healthy"] == app["replicas"], app
            wait_for_copies(self.cluster, NODES)
            with ThreadPoolExecutor(NODES) as pool:
                for answer in pool.map(lambda node: node.client.get("/v1/daemon/can-stop"), self.cluster.nodes):
                    assert answer["can_stop"], answer
            return True

        wait_until("the mesh is healthy", is_healthy, ANSWER_S, poll_s=2.0)

    def save_logs(self) -> None:
        for node in self.cluster.nodes:
            self._save_log(node)
        if running := [node for node in self.cluster.nodes if node.pid is not None]:
            (self._logs / f"events-{self.cluster.folder.name}.txt").write_text(running[0].run("events").out)

    def _new_node(self, number: int) -> tuple[Daemon, list[str]]:
        node, flags = super()._new_node(number)
        disk = self.disks[node.name] = PowerDisk(node.home)
        disk.make(DISK_BYTES)
        self._running.callback(disk.remove)
        box = self.boxes[node.name] = self._running.enter_context(
            sshd.machine(self._folder / node.host.address, node.host)
        )
        node.home, node.prefix, node.environment["PATH"] = disk.folder / "home", box.inside, PATH
        node.environment |= AS_SERVICE
        node.command = (str(install(self.wheel, box.folder / "pipx", box.folder / "local-bin/freecloud")),)
        self._running.callback(self._end_processes, node)
        self._running.callback(node.destroy)
        self._running.callback(self._save_log, node)
        return node, flags

    def _add_keepalived(self, node: Daemon) -> None:
        keeper = self.keepers[node.name] = Keepalived(node)
        self._sync(node)
        keeper.start()

    def _sync(self, node: Daemon) -> None:
        subprocess.run(["sync", "--file-system", node.home], check=True, timeout=ANSWER_S)

    def _end_processes(self, node: Daemon) -> None:
        wait_until(f"the processes of {node.name} end", lambda: not signal_machine(node.host, signal.SIGKILL))

    def _save_log(self, node: Daemon) -> None:
        if (log := Home(node.home).daemon_log).exists():
            shutil.copy(log, self._logs / f"{node.name}-{node.host.address}.log")


class WriteBack(AtWork):
    """Writes the machines' dirty pages as often as Linux does by default. The host may be set to wait much longer."""

    def __init__(self, mesh: HomeMesh) -> None:
        super().__init__("write-back", DIRTY_EXPIRE_S)
        self._mesh = mesh

    def work(self) -> None:
        self._mesh.write_back()


@contextmanager
def home_mesh(folder: Path, only: Sequence[str], logs: Path, lifetime_s: int) -> Iterator[HomeMesh]:
    """Start the mesh as `lan_mesh` does. The calling thread moves to their router."""
    with ExitStack() as stack:
        wheel = this_build(folder / "wheels")
        wires = stack.enter_context(network())
        router = wires.add()
        stack.enter_context(router.namespace.entered())
        server = stack.enter_context(knot(router.address, 53))
        ca = Authority(folder / "ca", server.address)
        stack.enter_context(ca.running)
        ca.issue_for(lifetime_s)
        new = partial(HomeMesh, wires=wires, server=server, wheel=wheel, logs=logs)
        yield stack.enter_context(installed_mesh(new, folder, ca, only, NODES, {}))
