"""A replicated volume loses no synced write when its nodes and their disks are killed, frozen, filled and cut off.

Each node has an ext4 of its own, which loses its unsynced pages in a power cut. The mesh suffers a fault in each round,
and in some a second one on another node. VOLUME_ROUNDS sets the number of rounds and VOLUME_SEED the seed; `-s`
without `-n` shows a line for each round.
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import chain, islice

import pytest

from bench.meshes import scratch
from cli.demo import demo
from daemon.config.home import Home
from mesh.loop.linux_calls import sync_file_system
from tests.e2e import asynchronous_volumes
from tests.e2e.cluster import wait_until
from tests.e2e.leftovers import kill_members, members_in, node_id, remove_groups
from tests.e2e.mounts import PowerDisk, fill
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.notes_app import Writer, ask, writers
from tests.e2e.postgres_clients import send_signal
from tests.e2e.replicated_volumes import (
    APP,
    RECOVERY_S,
    check,
    deploy,
    logs_on_failure,
    longest_pause_s,
    replication,
    require_mounts,
    wait_for_copies,
)
from tests.tiers import sized

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing]

ROUNDS = int(os.environ.get("VOLUME_ROUNDS") or sized(8, full=200))
SEED = int(os.environ.get("VOLUME_SEED") or sized(0, full=random.randrange(1 << 32)))

BUSY_PAUSE_S, IDLE_PAUSE_S = 0.02, 0.3
DISK_BYTES = 1200 << 20
BULK_FILES = 7  # of 10 MB: more than a ring, so that an absent member needs a copy

KILLS = ("cut power", "kill daemon", "kill member")
STOPS = ("stop daemon", "stop member", "stop both")
CUTS = ("cut off", "cut one link", "deafen")
DISKS = ("fill disk", "freeze disk", "break disk")


@dataclass(frozen=True)
class Round:
    fault: str
    target: str
    seconds: float | None  # None: until the app takes writes again
    second: str = ""  # a fault for another node
    is_long: bool = False  # the app then writes `BULK_FILES`, and another node suffers `second` while the first returns


FIRST_ROUNDS = (
    Round("cut power", "primary", None),
    Round("kill member", "primary", None),
    Round("cut off", "primary", None),
    Round("stop both", "primary", None),
    Round("cut power", "primary", 2.0, "cut power"),
    Round("cut all power", "primary", 0.0),
    Round("fill disk", "primary", None),
    Round("cut power", "standby", None, "kill member", is_long=True),
)


def rounds(rng):
    """Yield every fault for every target in random order, again and again. Some are too short for a failover."""
    faults = (*KILLS, *STOPS, *CUTS, *DISKS, "cut power", "cut all power")
    while True:
        pairs = [(fault, target) for fault in faults for target in ("primary", "standby", "leader")]
        for fault, target in rng.sample(pairs, len(pairs)):
            second = rng.choice((*KILLS, *STOPS, "cut power", "fill disk"))
            if fault == "cut all power":
                yield Round(fault, target, 0.0)
            elif rng.random() < 0.3:
                yield Round(fault, target, round(rng.uniform(1, 12), 1), second)
            elif fault == "cut one link" or rng.random() < 1 / 3:
                yield Round(fault, target, round(rng.uniform(0.3, 6), 1))
            elif rng.random() < 0.3:
                yield Round(fault, target, None, second, is_long=True)
            else:
                yield Round(fault, target, None)


def start(node):
    done = node.up()
    assert done.status == 0, done.err


@contextmanager
def broken_disks(nodes, *, is_power_cut):
    """Let the disks lose what is not synced, and fail from now on. Afterwards, reboot the nodes."""
    known = [(node, node.pid, node_id(node.home)) for node in nodes]

    def power_off():
        for node, pid, identity in known:
            demo.kill_tree(demo.Node(node.name, node.home), pid)
            kill_members(node.home)
            remove_groups(identity)

    if is_power_cut:  # a node must not tell the others that its disk has failed
        send_signal({pid for _, pid, _ in known}, signal.SIGSTOP)
    for node in nodes:
        PowerDisk(node.home).cut()
    try:
        if is_power_cut:
            power_off()
        yield
    finally:
        if not is_power_cut:
            power_off()
        for node in nodes:
            PowerDisk(node.home).restore()
    for node in nodes:
        start(node)


@contextmanager
def suffering(mesh, victim, fault, rng):
    with ExitStack() as stack:
        if fault in ("cut power", "cut all power", "break disk"):
            nodes = rng.sample(mesh.nodes, 3) if fault == "cut all power" else [victim]
            stack.enter_context(broken_disks(nodes, is_power_cut=fault != "break disk"))
        elif fault == "kill daemon":
            victim.kill_daemon()
        elif fault == "kill member":
            send_signal(members_in(victim.home), signal.SIGKILL)
        elif fault == "fill disk":
            stack.callback(sync_file_system, victim.home)  # or the next power cut would bring the filler back
            stack.callback(fill(victim.home).unlink)
        elif fault == "freeze disk":
            PowerDisk(victim.home).freeze()
            stack.callback(PowerDisk(victim.home).thaw)
        if fault in ("stop daemon", "stop both"):
            victim.signal_daemon(signal.SIGSTOP)
            stack.callback(victim.signal_daemon, signal.SIGCONT)
        if fault in ("stop member", "stop both"):
            send_signal(members := members_in(victim.home), signal.SIGSTOP)
            stack.callback(send_signal, members, signal.SIGCONT)
        if fault in CUTS:
            others = mesh.rest(victim)
            stack.callback(mesh.heal)
            if fault == "deafen":
                mesh.deafen(victim, *others)
            else:
                mesh.cut([victim], others if fault == "cut off" else [rng.choice(others)])
        yield
    if fault == "kill daemon":
        start(victim)


@contextmanager
def mesh_with_app(environment):
    """Yield a mesh of three nodes with the app."""
    require_mounts()
    if lacking := missing() or ("" if PowerDisk.works() else "needs root, loop devices and mkfs.ext4"):
        pytest.skip(lacking)
    with scratch() as folder, ExitStack() as stack:
        for disk in (PowerDisk(folder / f"n{number}") for number in (1, 2, 3)):
            stack.callback(disk.remove)
            disk.make(DISK_BYTES)
        mesh = stack.enter_context(network_cluster(folder))
        stack.enter_context(logs_on_failure(mesh))
        mesh.environment |= environment
        mesh.add()
        mesh.join_all(2, movable_clock=False)
        mesh.settle()
        deploy(mesh.nodes[0], folder)
        yield mesh


def play(mesh, writer, victim, each, rng):
    other = rng.choice(mesh.rest(victim))
    if each.second:
        print(f", {'then' if each.is_long else 'and'} {each.second} ({other.name})", end="", flush=True)
    with suffering(mesh, victim, each.fault, rng), ExitStack() as stack:
        if each.second and not each.is_long:
            stack.enter_context(suffering(mesh, other, each.second, rng))
        writer.pause_s = IDLE_PAUSE_S
        writer.wait_for_more() if each.seconds is None else time.sleep(each.seconds)
        for number in range(BULK_FILES if each.is_long else 0):
            ask(other, APP, f"/bulk/{number}", timeout=60)
    if each.is_long:
        time.sleep(rng.uniform(0, 2))
        with suffering(mesh, other, each.second, rng):
            time.sleep(rng.uniform(0, 5))


def compare_stores(mesh):
    """Stop the app, and check that all stores have the same files."""
    done = mesh.nodes[0].run("apps", "stop", APP)
    assert done.status == 0, done.err
    wait_until("the app has ended", lambda: not writers(APP, mesh.folder))
    wait_for_copies(mesh, 3)
    wait_until("no lag", lambda: [each["lag_frames"] for each in replication(mesh.nodes[0])["copies"]] == [None, 0, 0])
    for node in mesh.nodes:
        node.signal_daemon(signal.SIGSTOP)
    for node in mesh.nodes:
        node.destroy()
        (log,) = Home(node.home).volumes.glob(f"{APP}/stores/*/log")
        done = node.run("volumes", "extract", str(log.parent), str(mesh.folder / f"of-{node.name}"))
        assert done.status == 0, done.err
        difference = subprocess.run(["diff", "-rq", "of-n1", f"of-{node.name}"], cwd=mesh.folder, capture_output=True)
        assert difference.returncode == 0, difference


@pytest.mark.deadline(400 + 90 * ROUNDS)
def test_no_synced_write_is_lost(record_property):
    rng, promotions = random.Random(SEED), 0
    plan = chain(FIRST_ROUNDS, rounds(random.Random(SEED)))
    with mesh_with_app({}) as mesh:
        with Writer(mesh, APP, per_node=True) as writer:
            members = wait_for_copies(mesh, 3)
            for number, each in enumerate(islice(plan, ROUNDS), 1):
                writer.pause_s = BUSY_PAUSE_S  # so that the fault meets a commit
                writer.wait_for_more()
                victim = mesh.leader() if each.target == "leader" else members[each.target == "standby"]
                role = "standby" if members.index(victim) else "primary"
                role += " and leader" if victim is mesh.leader() else ""
                print(f"round {number}: {each.fault} ({victim.name}, {role})", end="", flush=True)
                began = time.monotonic()
                play(mesh, writer, victim, each, rng)
                print(f" for {time.monotonic() - began:.1f} s", end="", flush=True)
                writer.wait_for_more()
                before, members = members[0], wait_for_copies(mesh, 3, mesh.rest(victim)[0])
                promotions += members[0] is not before
                print(f"; longest pause {longest_pause_s(writer, began):.1f} s, {promotions} promotions", flush=True)
                check(writer, members[0])
        compare_stores(mesh)
    summary = f"seed {SEED}: {ROUNDS} rounds, {promotions} promotions, {len(writer.acknowledged)} notes"
    print(summary)
    record_property("summary", summary)
    assert promotions, summary


@pytest.mark.deadline(400)
def test_the_check_fails_if_a_primary_does_not_wait_for_a_standby(tmp_path):
    fault = asynchronous_volumes.environment(tmp_path / "fault")
    with mesh_with_app(fault) as mesh, Writer(mesh, APP, per_node=True) as writer:
        primary, *others = wait_for_copies(mesh, 3)
        writer.wait_for_more()
        check(writer, primary)
        mesh.cut([primary], others)
        wait_until("a promotion", lambda: ask(others[0], APP, "/node") != primary.name, RECOVERY_S)
        with pytest.raises(AssertionError, match="acknowledged notes were lost"):
            check(writer, others[0])
