"""The managed PostgreSQL server loses no acknowledged row when its nodes are killed, frozen and cut off.

The mesh grows from one node to three under load, and then suffers a fault in each round. Some rounds add a second
one, at the same time or while the first victim is rewound. POSTGRES_ROUNDS sets the number of rounds and POSTGRES_SEED
the seed; `-s` without `-n` shows a line for each round.
"""

from __future__ import annotations

import os
import random
import signal
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect, wait_for_copies
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.postgres_clients import Writers, frozen, postmaster_of, processes_of, send_signal
from tests.tiers import sized
from tests.tools.postgres_mirror import mirror_environment

FULL_ROUNDS = 100
ROUNDS = int(os.environ.get("POSTGRES_ROUNDS") or sized(3, full=FULL_ROUNDS))
SEED = int(os.environ.get("POSTGRES_SEED") or sized(0, full=random.randrange(1 << 32)))
RECOVERY_S = 120.0

KILLS = ("kill node", "kill daemon", "kill postmaster", "kill backend")
STOPS = ("stop daemon", "stop postgres", "stop both")
CUTS = ("cut off", "cut one link", "deafen")


@dataclass(frozen=True)
class Round:
    fault: str
    target: str
    seconds: float | None  # None: until the other nodes commit again
    second: str = ""  # a fault for another node
    during_rewind: bool = False  # it comes when the first victim has returned


FIRST_ROUNDS = (
    Round("stop both", "standby", 1.0),
    Round("kill postmaster", "leader", 0.0),
    Round("cut off", "primary", None),
)


def rounds(rng):
    """Yield every fault for every target in random order, again and again. One in three is too short for a failover."""
    yield from FIRST_ROUNDS
    while True:
        pairs = [(fault, target) for fault in KILLS + STOPS + CUTS for target in ("primary", "standby", "leader")]
        for fault, target in rng.sample(pairs, len(pairs)):
            kind, second = rng.random(), rng.choice(KILLS + STOPS)
            if kind < 0.2:
                yield Round(fault, target, round(rng.uniform(1, 12), 1), second)
            elif kind < 0.35:
                yield Round(fault, "primary", None, second, during_rewind=True)
            else:
                yield Round(fault, target, round(rng.uniform(0.3, 4), 1) if rng.random() < 1 / 3 else None)


@contextmanager
def suffering(mesh, victim, fault, rng):
    with ExitStack() as stack:
        if fault in ("kill node", "kill daemon"):
            doomed = processes_of(victim) if fault == "kill node" else {}
            victim.destroy() if fault == "kill node" else victim.kill_daemon()
            send_signal(doomed, signal.SIGKILL)
        elif fault == "kill postmaster":
            send_signal(postmaster_of(victim), signal.SIGKILL)
        elif fault == "kill backend":
            backends = [pid for pid, title in processes_of(victim).items() if "127.0.0.1" in title]
            send_signal(rng.sample(backends, min(1, len(backends))), signal.SIGKILL)
        if fault in ("stop daemon", "stop both"):
            victim.signal_daemon(signal.SIGSTOP)
            stack.callback(victim.signal_daemon, signal.SIGCONT)
        if fault in ("stop postgres", "stop both"):
            stack.enter_context(frozen(victim))
        if fault in CUTS:
            others = mesh.rest(victim)
            stack.callback(mesh.heal)
            if fault == "deafen":
                mesh.deafen(victim, *others)
            else:
                mesh.cut([victim], others if fault == "cut off" else [rng.choice(others)])
        yield
    if fault in ("kill node", "kill daemon"):
        done = victim.up()
        assert done.status == 0, done.err


def wait_for_commits(mesh, writers, victim):
    """Wait until the mesh commits without the victim, unless that is a primary whose standby was not in sync."""
    since, others = time.monotonic(), mesh.rest(victim)

    def must_wait():
        status = others[0].client.get(PATH)
        return status["members"][0]["node"] == victim.name and not status["in_sync"]

    def is_over():
        return any(writers.committing(others, since)) or (time.monotonic() > since + 30 and must_wait())

    wait_until(f"commits without {victim.name}", is_over, RECOVERY_S)


def stop_rewind(mesh, victim):
    """Stop a former primary's pg_rewind with SIGSTOP, and return its pid. Return none if the member is back first."""
    stopped = []

    def is_due():
        if any(Home(victim.home).postgres.glob("*/work/new")):
            stopped.extend(processes_of(victim, "pg_rewind"))
            send_signal(stopped, signal.SIGSTOP)
            return bool(stopped)
        members = mesh.rest(victim)[0].client.get(PATH)["members"]
        working = (each for each in members if each["role"] != "joining" and each["state"] in ("serving", "streaming"))
        return any(each["node"] == victim.name for each in working)

    wait_until(f"the rewind on {victim.name}", is_due, RECOVERY_S, 0.02)
    return stopped


def strike_during_rewind(mesh, victim, fault, rng):
    """Let any node suffer a fault before the victim's rewind ends. Return whether there was a rewind to catch."""
    rewind, other = stop_rewind(mesh, victim), rng.choice(mesh.nodes)
    print(f", then {fault} ({other.name}){' during the rewind' if rewind else ''}", end="", flush=True)
    with suffering(mesh, other, fault, rng):
        send_signal(rewind, signal.SIGCONT)
        time.sleep(rng.uniform(1, 8))
    return bool(rewind)


def wait_until_healed(mesh, writers):
    """Wait until every node has a copy and commits. Return the nodes, beginning with the primary's."""
    since = time.monotonic()
    wait_until("commits through all nodes", lambda: all(writers.committing(mesh.nodes, since)), RECOVERY_S)
    return wait_for_copies(mesh, len(mesh.nodes))


def compare_rows(node, writers):
    """Check that the server has every acknowledged row, and return the number of promotions so far."""

    def read():
        try:
            with connect(node) as connection:
                (segment,) = connection.execute("SELECT pg_walfile_name(pg_current_wal_lsn())").fetchone()
            return writers.lost(node), int(segment[:8], 16)
        except psycopg.OperationalError as error:  # an overloaded machine can cause a further failover
            raise AssertionError(str(error)) from error

    lost, timeline = wait_until("the rows", read, RECOVERY_S)
    assert not lost, f"{len(lost)} acknowledged rows were lost with the seed {SEED}: {sorted(lost)[:10]}"
    return timeline - 1


def grow(mesh, writers):
    """Start the server on one node, and add two nodes while its clients write."""
    done = mesh.add().run("db", "postgres", "create", "first")
    assert done.status == 0, done.err
    writers.add(mesh.nodes[0])
    wait_until_healed(mesh, writers)
    mesh.join_all(2, movable_clock=False)
    mesh.settle()
    for node in mesh.nodes[1:]:
        writers.add(node)


@contextmanager
def logs_on_failure(mesh):
    try:
        yield
    except AssertionError as error:
        for home in (Home(node.home) for node in mesh.nodes):
            for path in (home.daemon_log, *home.postgres.glob("server.log")):
                error.add_note(f"{path} ends:\n{path.read_text(errors='replace')[-8000:]}")
        raise


def interrupted_commits(mesh):
    logs = (path for node in mesh.nodes for path in Home(node.home).postgres.glob("server.log*"))
    return sum(path.read_bytes().count(b"wait for synchronous replication") for path in logs)


@pytest.mark.default_timing
@pytest.mark.deadline(300 + 60 * ROUNDS)
def test_no_acknowledged_row_is_lost(record_property):
    if lacking := missing():
        pytest.skip(lacking)
    rng, environment, in_rewinds = random.Random(SEED), mirror_environment(), 0
    with scratch() as folder, network_cluster(folder) as mesh, logs_on_failure(mesh), closing(Writers(SEED)) as writers:
        mesh.environment |= environment
        grow(mesh, writers)
        for number, each in zip(range(1, ROUNDS + 1), rounds(random.Random(SEED)), strict=False):
            chain = wait_until_healed(mesh, writers)
            victim = mesh.leader() if each.target == "leader" else chain[each.target == "standby"]
            role, began = ("primary", "standby", "spare")[chain.index(victim)], time.monotonic()
            print(f"round {number}: {each.fault}, {each.target} ({victim.name}, {role})", end="", flush=True)
            with suffering(mesh, victim, each.fault, rng), ExitStack() as stack:
                if each.second and not each.during_rewind:
                    other = rng.choice(mesh.rest(victim))
                    print(f" and {each.second} ({other.name})", end="", flush=True)
                    stack.enter_context(suffering(mesh, other, each.second, rng))
                wait_for_commits(mesh, writers, victim) if each.seconds is None else time.sleep(each.seconds)
                print(f" for {time.monotonic() - began:.1f} s", end="", flush=True)
            if each.during_rewind:
                in_rewinds += strike_during_rewind(mesh, victim, each.second, rng)
            promotions = compare_rows(mesh.rest(victim)[0], writers)
            print(f"; {promotions} promotions so far", flush=True)
        if len(FIRST_ROUNDS) < ROUNDS:  # a lost row stays lost, so each round also checks the healing of the one before
            promotions = compare_rows(wait_until_healed(mesh, writers)[0], writers)
        rows, interrupted = len({each[0] for each in writers.acknowledged.copy()}), interrupted_commits(mesh)
    summary = f"seed {SEED}: {ROUNDS} rounds, {promotions} promotions, {interrupted} interrupted commits, {rows} rows"
    summary += f", {in_rewinds} faults during a rewind"
    print(summary)
    record_property("summary", summary)
    assert promotions and interrupted and (in_rewinds or ROUNDS < FULL_ROUNDS), summary
