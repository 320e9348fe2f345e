"""`freecloud upgrade` of the reference mesh under load, over real sshd, to a build that differs only in its version.

It prints each client's longest pause while another node restarted; the target is 5 s. On a quiet machine, as root:

    UPGRADE_PROGRAMS=all .venv/bin/python -m pytest -n 1 --tier soak -rP tests/acceptance/test_upgrade_under_load.py

`UPGRADE_PROGRAMS` can also list programs, as in `gitea,django`.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count, pairwise
from math import inf
from pathlib import Path
from threading import Event
from types import SimpleNamespace

import pytest

from bench.meshes import scratch
from daemon.version import FEATURE_LEVEL
from tests.e2e.cluster import Daemon
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.e2e.pebble import pebble
from tests.e2e.reference import PROGRAMS, ReferenceMesh, missing
from tests.e2e.reference.commands import run
from tests.e2e.reference.mesh import NODES, installed_mesh
from tests.e2e.sshd import SSHD, Machine, machine
from tests.e2e.upgrades import NEXT, PATH, install, next_build, ssh_config, this_build
from tests.tiers import sized

NAMED = os.environ.get("UPGRADE_PROGRAMS", "")
ONLY = PROGRAMS if NAMED == "all" else NAMED.split(",") if NAMED else sized(("radicale", "django"), full=PROGRAMS)
DATABASES = {"built-in SQL": "freecloud", "PostgreSQL": "load"}
TARGET_S = 5.0

pytestmark = [pytest.mark.soak, pytest.mark.root, pytest.mark.default_timing, pytest.mark.deadline(7200)]


class MeshOfMachines(ReferenceMesh):
    """Each node has its own sshd, mounts and installation. They share the loopback network."""

    def __init__(self, *arguments, boxes: list[Machine], wheel: Path) -> None:
        super().__init__(*arguments)
        self._boxes, self._wheel = boxes, wheel

    def _new_node(self, number: int) -> tuple[Daemon, list[str]]:
        node, flags = super()._new_node(number)
        box = self._boxes[number - 1]
        node.command = (str(install(self._wheel, box.folder / "pipx", box.folder / "local-bin/freecloud")),)
        node.prefix, node.environment["PATH"] = box.inside, PATH
        return node, flags


@dataclass
class Client:
    """Repeats one operation through one node. It gets a new number each time, and retries nothing."""

    kind: str
    node: Daemon
    operation: Callable[[int], object]
    interval_s: float = 0.1
    acknowledged: dict[int, float] = field(default_factory=dict)  # the time of each success

    def run(self, stop: Event, numbers: Iterator[int]) -> None:
        while not stop.wait(self.interval_s):
            number = next(numbers)
            try:
                self.operation(number)
            except Exception:  # noqa: S112 (it shows as a pause)
                continue
            self.acknowledged[number] = time.monotonic()

    def longest_pause(self, began: float, ended: float, own_restart: tuple[float, float]) -> float:
        times = [began, *(at for at in self.acknowledged.values() if began < at < ended), ended]
        pauses = (b - a for a, b in pairwise(times) if b < own_restart[0] or a > own_restart[1])
        return max(pauses, default=inf)


def clients_of(mesh: ReferenceMesh, node: Daemon) -> Iterator[Client]:
    def insert(database: str, number: int) -> None:
        with connect(node, database, connect_timeout=60) as session:
            session.execute("INSERT INTO load VALUES (%s)", (number,))

    def visit(name: str, number: int) -> None:
        with mesh.login(name, node) as login, login.http() as http:
            assert http.get("/").status_code < 500

    for kind, database in DATABASES.items():
        yield Client(kind, node, partial(insert, database))
    for name, program in mesh.programs.items():
        if node.client.get(f"/v1/apps/{program.apps[0]}")["urls"]:
            yield Client(f"page of {name}", node, partial(visit, name), 0.25)
        yield Client(f"write to {name}", node, lambda number, name=name: mesh.write(name, f"m{number}", node), 15.0)


@contextmanager
def running(clients: list[Client]) -> Iterator[None]:
    stop, numbers = Event(), count(1)
    with ThreadPoolExecutor(len(clients)) as pool:
        for client in clients:
            pool.submit(client.run, stop, numbers)
        try:
            yield
        finally:
            stop.set()


def upgrade(node: Daemon, *words: object) -> dict[str, tuple[float, float]]:
    """Run the command at its default settings, and return the period of each node's restart."""
    process, began, restarts, said = node.begin("upgrade", *map(str, words)), {}, {}, ""
    assert process.stderr is not None
    for line in process.stderr:
        said += line
        if found := re.match(r"(\w+): restarting", line):
            began[found[1]] = time.monotonic()
        elif found := re.match(r"(\w+): watching", line):
            restarts[found[1]] = began[found[1]], time.monotonic()
    print(said + process.communicate()[0])
    assert process.returncode == 0, said
    return restarts


def report(clients: list[Client], restarts: dict[str, tuple[float, float]], ended: float) -> None:
    began = min(start for start, _ in restarts.values())
    print("restarts:", ", ".join(f"{name} {end - start:.1f} s" for name, (start, end) in restarts.items()))
    print(f"load average: {os.getloadavg()[1]:.1f}; target: {TARGET_S:.0f} s")
    for kind in dict.fromkeys(client.kind for client in clients):
        own = [client for client in clients if client.kind == kind]
        line = f"{kind}: {sum(len(client.acknowledged) for client in own)} acknowledged"
        if not kind.startswith("write"):
            pause = max(client.longest_pause(began, ended, restarts[client.node.name]) for client in own)
            line += f"; longest pause through another node {pause:.1f} s"
        print(line)


def test_the_reference_mesh_is_upgraded_under_load_and_loses_no_write() -> None:
    if why := missing(ONLY) or ("" if SSHD.exists() else "openssh-server is not installed"):
        pytest.skip(why)
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        wheel = this_build(folder / "wheels")
        hosts = (SimpleNamespace(prefix=(), address=f"127.0.0.{number}") for number in range(11, 11 + NODES))
        boxes = [stack.enter_context(machine(folder / host.address, host)) for host in hosts]
        config = ssh_config(folder / "ssh_config", {f"n{at}": (box, "root") for at, box in enumerate(boxes, 1)})
        new = partial(MeshOfMachines, boxes=boxes, wheel=wheel)
        mesh = stack.enter_context(
            installed_mesh(new, folder, stack.enter_context(pebble(folder / "ca")), ONLY, NODES, {})
        )
        nodes = mesh.cluster.nodes
        run(mesh.node, "db", "postgres", "create", "load")
        wait_for_copies(mesh.cluster, NODES)
        for database in DATABASES.values():
            with connect(mesh.node, database) as session:
                session.execute("CREATE TABLE load (number bigint PRIMARY KEY)")

        clients = [client for node in nodes for client in clients_of(mesh, node)]
        with running(clients):
            build = next_build(wheel, level=FEATURE_LEVEL)
            restarts = upgrade(nodes[0], build, "--ssh=n2", "--ssh=n3", f"--ssh-config={config}")
            report(clients, restarts, time.monotonic())

        assert [node.status()["node"]["version"] for node in nodes] == [NEXT] * NODES
        for client in clients:
            if not client.kind.startswith("write"):  # those are rare, and may all have failed
                assert max(client.acknowledged.values()) > restarts[client.node.name][1], f"{client.kind} has stopped"
            if database := DATABASES.get(client.kind):
                with connect(mesh.node, database) as session:
                    stored = {number for (number,) in session.execute("SELECT number FROM load")}
                assert not client.acknowledged.keys() - stored, f"{client.kind} lost rows"
        print("no acknowledged row is lost")
        for client in clients:
            for number in client.acknowledged if client.kind.startswith("write") else ():
                mesh.wait_until_answers(client.kind.split()[-1], f"m{number}")
        mesh.wait_until_all_answer()
