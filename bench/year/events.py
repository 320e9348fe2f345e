"""The events of an owner's year. In each, the owner does what the guides say, and nothing else."""

from __future__ import annotations

import re
import signal
import ssl
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime

from bench.endurance import faults
from bench.endurance.machines import signal_machine
from bench.year.clients import Client, Names, Program
from bench.year.losses import AFTER_SNAPSHOT, UNSYNCED, WRITE_BACK_S, Window
from bench.year.machines import FIRST_LIFETIME_S, LIFETIME_S, HomeMesh
from bench.year.outages import TAIL_S, Period
from daemon.version import FEATURE_LEVEL
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.managed_postgres import wait_for_copies
from tests.e2e.pebble import certificate_of
from tests.e2e.reference.commands import run
from tests.e2e.reference.mesh import ANSWER_S, NODES
from tests.e2e.reference.programs import OLDER
from tests.e2e.upgrades import NEXT, next_build, ssh_config

QUIET_S, REBOOT_S, CALM_S = 60.0, 45.0, 5.0
"""A rebooting machine is off for the second. An event ends when all requests have been served for the third."""
SNAPSHOT_S = 60.0
"""The time for a snapshot that is due. A volume's window is no longer than its interval and this."""


class Home:
    """The mesh with its clients, and the records of what has happened to it."""

    def __init__(self, mesh: HomeMesh, names: Names, clients: Sequence[Client], away_s: float) -> None:
        self.mesh, self.names, self.clients, self.away_s = mesh, names, clients, away_s
        self.programs = [client for client in clients if isinstance(client, Program)]
        self.periods: list[Period] = []
        self.windows: list[Window] = []

    @contextmanager
    def period(self, event: str, detail: str = "") -> Iterator[Period]:
        """Record an event, which starts just after a write to each program, and lasts until all is well."""
        self.wait_until_calm()
        refusing = self.write_to_programs()
        assert not refusing, f"before {event}, {', '.join(refusing)} took no write"
        period = Period(event, time.time(), detail=detail)
        yield period
        self.mesh.wait_until_healthy()
        period.ended = self.wait_until_calm()
        self.periods.append(period)

    def recover(self) -> None:
        """Start the machines that a failed event has left off, and wait until all is well."""
        if stopped := [node for node in self.mesh.cluster.nodes if node.pid is None]:
            if running := [node for node in stopped if signal_machine(node.host, signal.SIGCONT)]:
                self.cut_power(*running)
            self.mesh.power_on(*stopped)
        self.mesh.wait_until_healthy()
        self.wait_until_calm()

    def wait_until_calm(self) -> float:
        """Wait until each client has had a few answers in a row, and return the time of the first of those."""
        asked_at = time.time()

        def calm_since() -> float:
            since = time.time() - 2 * CALM_S
            for client in self.clients:
                recent = [each for each in client.requests[-100:] if since <= each.began <= since + CALM_S]
                assert len(recent) >= CALM_S - 1, f"{client.name} does not answer"
                errors = [each.error or f"took {each.took_s:.1f} s" for each in recent if not each.is_served]
                assert not errors, f"{client.name}: {errors[-1]}"
            return max(since, asked_at) if since + 2 * CALM_S >= asked_at else 0.0

        return wait_until("all clients are served", calm_since, ANSWER_S, poll_s=0.5)

    def write_to_programs(self) -> set[str]:
        """Return the programs that take no write."""
        with ThreadPoolExecutor(len(self.programs)) as pool:
            done = zip(self.programs, pool.map(Program.takes_writes, self.programs), strict=True)
            return {program.name for program, is_written in done if not is_written}

    def stay_away(self, period: Period, since: float) -> None:
        time.sleep(max(0.0, since + self.away_s - TAIL_S - time.time()))
        period.unwritable = self.write_to_programs()
        time.sleep(max(0.0, since + self.away_s - time.time()))
        period.absence = since, time.time()

    def volumes_on(self, *nodes: Daemon) -> list[tuple[str, dict]]:
        """Return these nodes' volumes, each with the name of its program."""
        names = {node.name for node in nodes}
        owners = {app: name for name, program in self.mesh.programs.items() for app in program.apps}
        volumes = self.mesh.node.client.get("/v1/volumes")["volumes"]
        return [(owners[volume["app"]], volume) for volume in volumes if volume["node"] in names]

    def programs_on(self, node: Daemon) -> list[Program]:
        apps = {each: self.mesh.programs[each.name].apps[0] for each in self.programs}
        return [each for each, app in apps.items() if node.name in self.mesh.replicas(app).values()]

    def cut_power(self, *nodes: Daemon) -> float:
        """Return the time of the cut."""
        volumes, began = self.volumes_on(*nodes), time.time()
        self.mesh.cut_power(*nodes)
        self.windows += [Window(name, UNSYNCED, began - WRITE_BACK_S, time.time()) for name, _ in volumes]
        return began

    def victim(self) -> Daemon:
        """Return the node with the most kinds of programs, after giving it the address and PostgreSQL's primary."""
        mesh = self.mesh

        def weight(node: Daemon) -> tuple[bool, int, int]:
            kinds = Counter(program.kind for program in self.programs_on(node))
            return bool(self.volumes_on(node)), len(kinds), kinds.total()

        node = max(mesh.cluster.nodes, key=weight)
        if wait_for_copies(mesh.cluster, NODES)[0] is not node:
            run(node, "db", "postgres", "switchover", "--to", node.name)
        mesh.give_address(node)
        mesh.wait_until_healthy()
        return node

    def describe(self, node: Daemon) -> str:
        mesh = self.mesh
        roles = {
            "the address": mesh.keepers[node.name].holds_address,
            "the leader": mesh.cluster.leader() is node,
            "the primary": wait_for_copies(mesh.cluster, NODES)[0] is node,
        }
        held = [role for role, has in roles.items() if has] + [program.name for program in self.programs_on(node)]
        return f"{node.name} with {', '.join(held) or 'only replicas'}"


def renewal(home: Home) -> None:
    """Wait for the first certificate's renewal. The next certificate lasts 90 days."""
    mesh, name = home.mesh, next(iter(home.mesh.domains.values()))

    def due_in_s() -> float:
        return timestamp(certificate_of(mesh.node, name)["expires_at"]) - FIRST_LIFETIME_S / 3 - time.time()

    def is_renewed(node: Daemon) -> bool:
        with home.names.trust.wrap_socket(node.open_socket(), server_hostname=name) as connection:
            connection.settimeout(10)
            connection.connect((node.host.address, 443))
            return ssl.cert_time_to_seconds(connection.getpeercert()["notAfter"]) > time.time() + FIRST_LIFETIME_S

    with home.period("renewal") as period:
        wait_until("no renewal is under way", lambda: due_in_s() > 45, FIRST_LIFETIME_S, poll_s=1.0)
        mesh.ca.issue_for(LIFETIME_S)
        home.names.trust.load_verify_locations(cadata=mesh.ca.root)
        time.sleep(max(0.0, due_in_s() - 40))
        period.began = time.time()
        wait_until("all nodes have the new certificate", lambda: all(map(is_renewed, mesh.cluster.nodes)), ANSWER_S, 1)


def quiet(home: Home) -> None:
    """Nothing happens. Any outage here comes from the machine that runs the benchmark, or from background work."""
    with home.period("quiet"):
        time.sleep(QUIET_S)


def reboots(home: Home) -> None:
    for node in home.mesh.cluster.nodes:
        with home.period("reboots", home.describe(node)):
            run(node, "health", "--can-stop", "--wait")
            home.mesh.shut_down(node)
            time.sleep(REBOOT_S)
            home.mesh.power_on(node)


def power_cut(home: Home) -> None:
    node = home.victim()
    with home.period("power-cut", home.describe(node)) as period:
        home.stay_away(period, home.cut_power(node))
        home.mesh.power_on(node)


def blackout(home: Home) -> None:
    """All machines lose power. Nothing can change meanwhile, so they are off only briefly."""
    with home.period("blackout") as period:
        began = home.cut_power(*home.mesh.cluster.nodes)
        time.sleep(TAIL_S)
        period.absence = began, time.time()
        home.mesh.power_on()


def cable(home: Home) -> None:
    node = home.victim()
    with home.period("cable", home.describe(node)) as period, home.mesh.unplugged(node):
        home.stay_away(period, time.time())


def full_disk(home: Home) -> None:
    """Another program fills a disk, and the owner deletes its file."""
    node = home.victim()
    with home.period("full-disk", home.describe(node)) as period, faults.full_disk(home.mesh, node):
        home.stay_away(period, time.time())


def catalog_update(home: Home) -> None:
    names = [name for name in OLDER if name in home.mesh.programs]
    with home.period("catalog-update", " and ".join(names)):
        for name in names:
            run(home.mesh.node, "catalog", "update", name, "--entry", name, "--yes")


def upgrade(home: Home) -> None:
    """Upgrade to a build that differs only in its version."""
    mesh = home.mesh
    mesh.wheel = next_build(mesh.wheel, level=FEATURE_LEVEL)
    config = ssh_config(mesh.folder / "ssh_config", {name: (box, "root") for name, box in mesh.boxes.items()})
    first, *others = mesh.cluster.nodes
    with home.period("upgrade"):
        run(first, "upgrade", mesh.wheel, *(f"--ssh={node.name}" for node in others), f"--ssh-config={config}")
    assert [node.status()["node"]["version"] for node in mesh.cluster.nodes] == [NEXT] * NODES


def dead_server(home: Home) -> None:
    """A machine dies for good. The owner runs `nodes replace`, and its `join` command on a new machine."""
    mesh, node = home.mesh, home.victim()
    makes_backups = mesh.node.client.get("/v1/backup/schedule")["schedule"]["node"] == node.name
    with home.period("dead-server", home.describe(node)) as period:
        died_at = home.cut_power(node)
        home.stay_away(period, died_at)
        for name, volume in home.volumes_on(node):
            saved_at = timestamp(volume["saved_at"]) if volume["saved_at"] else 0.0
            promised_at = died_at - volume["snapshot_every_s"] - SNAPSHOT_S
            home.windows.insert(0, Window(name, AFTER_SNAPSHOT, max(saved_at, promised_at), died_at))
        done = run(mesh.node, "nodes", "replace", node.name, "--yes")
        (token,) = re.findall(r"^freecloud join (\S+)$", done.out + done.err, re.MULTILINE)
        mesh.replace(node, ("join", token))
    if makes_backups:
        mesh.schedule_backups()


def backup(home: Home) -> None:
    with home.period("backup"):
        assert home.mesh.back_up().suffix == ".fcsnapshot"


def timestamp(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


EVENTS: dict[str, Callable[[Home], None]] = {
    event.__name__.replace("_", "-"): event
    for event in (renewal, quiet, reboots, power_cut, blackout, cable, full_disk, catalog_update, upgrade, dead_server)
}
