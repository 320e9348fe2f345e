"""A replicated volume loses no synced write when its nodes are killed, frozen and cut off.

The mesh suffers a fault in each round, and in some a second one on another node. VOLUME_ROUNDS sets the number of
rounds and VOLUME_SEED the seed; `-s` without `-n` shows a line for each round.
"""

from __future__ import annotations

import os
import random
import signal
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import pytest

from bench.meshes import scratch
from tests.e2e import asynchronous_volumes
from tests.e2e.cluster import wait_until
from tests.e2e.leftovers import members_in
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.notes_app import Writer, ask
from tests.e2e.postgres_clients import send_signal
from tests.e2e.replicated_volumes import (
    APP,
    RECOVERY_S,
    check,
    deploy,
    logs_on_failure,
    longest_pause_s,
    require_mounts,
    wait_for_copies,
)
from tests.tiers import sized

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing]

ROUNDS = int(os.environ.get("VOLUME_ROUNDS") or sized(8, full=200))
SEED = int(os.environ.get("VOLUME_SEED") or sized(0, full=random.randrange(1 << 32)))

KILLS = ("cut power", "kill daemon", "kill member")
STOPS = ("stop daemon", "stop member", "stop both")
CUTS = ("cut off", "cut one link", "deafen")


@dataclass(frozen=True)
class Round:
    fault: str
    target: str
    seconds: float | None  # None: until the app takes writes again
    second: str = ""  # a fault for another node


FIRST_ROUNDS = (
    Round("cut power", "primary", None),
    Round("kill member", "primary", None),
    Round("cut off", "primary", None),
    Round("stop both", "primary", None),
    Round("cut power", "primary", 2.0, "cut power"),
)


def rounds(rng):
    """Yield every fault for every target in random order, again and again. Some are too short for a failover."""
    yield from FIRST_ROUNDS
    while True:
        pairs = [(fault, target) for fault in KILLS + STOPS + CUTS for target in ("primary", "standby", "leader")]
        for fault, target in rng.sample(pairs, len(pairs)):
            if rng.random() < 0.3:
                yield Round(fault, target, round(rng.uniform(1, 12), 1), rng.choice(KILLS + STOPS))
            elif fault == "cut one link" or rng.random() < 1 / 3:
                yield Round(fault, target, round(rng.uniform(0.3, 6), 1))
            else:
                yield Round(fault, target, None)


@contextmanager
def suffering(mesh, victim, fault, rng):
    with ExitStack() as stack:
        if fault == "cut power":
            victim.destroy()
        elif fault == "kill daemon":
            victim.kill_daemon()
        elif fault == "kill member":
            send_signal(members_in(victim.home), signal.SIGKILL)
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
    if fault in ("cut power", "kill daemon"):
        done = victim.up()
        assert done.status == 0, done.err


@contextmanager
def mesh_with_app(environment):
    """Yield a mesh of three nodes with the app, and a client that writes through each node."""
    require_mounts()
    if lacking := missing():
        pytest.skip(lacking)
    with scratch() as folder, network_cluster(folder) as mesh, logs_on_failure(mesh):
        mesh.environment |= environment
        mesh.add()
        mesh.join_all(2, movable_clock=False)
        mesh.settle()
        deploy(mesh.nodes[0], folder)
        with Writer(mesh, APP, per_node=True) as writer:
            yield mesh, writer


@pytest.mark.deadline(300 + 90 * ROUNDS)
def test_no_synced_write_is_lost(record_property):
    rng, promotions = random.Random(SEED), 0
    with mesh_with_app({}) as (mesh, writer):
        chain = wait_for_copies(mesh, 3)
        for number, each in zip(range(1, ROUNDS + 1), rounds(random.Random(SEED)), strict=False):
            writer.wait_for_more()
            victim = mesh.leader() if each.target == "leader" else chain[each.target == "standby"]
            role = "standby" if chain.index(victim) else "primary"
            role += " and leader" if victim is mesh.leader() else ""
            print(f"round {number}: {each.fault} ({victim.name}, {role})", end="", flush=True)
            began = time.monotonic()
            with suffering(mesh, victim, each.fault, rng), ExitStack() as stack:
                if each.second:
                    other = rng.choice(mesh.rest(victim))
                    print(f" and {each.second} ({other.name})", end="", flush=True)
                    stack.enter_context(suffering(mesh, other, each.second, rng))
                writer.wait_for_more() if each.seconds is None else time.sleep(each.seconds)
                print(f" for {time.monotonic() - began:.1f} s", end="", flush=True)
            writer.wait_for_more()
            before, chain = chain[0], wait_for_copies(mesh, 3, mesh.rest(victim)[0])
            promotions += chain[0] is not before
            print(f"; longest pause {longest_pause_s(writer, began):.1f} s, {promotions} promotions", flush=True)
            check(writer, chain[0])
    summary = f"seed {SEED}: {ROUNDS} rounds, {promotions} promotions, {len(writer.acknowledged)} notes"
    print(summary)
    record_property("summary", summary)
    assert promotions, summary


@pytest.mark.deadline(400)
def test_the_check_fails_if_a_primary_does_not_wait_for_a_standby(tmp_path):
    with mesh_with_app(asynchronous_volumes.environment(tmp_path / "fault")) as (mesh, writer):
        primary, *others = wait_for_copies(mesh, 3)
        writer.wait_for_more()
        check(writer, primary)
        mesh.cut([primary], others)
        wait_until("a promotion", lambda: ask(others[0], APP, "/node") != primary.name, RECOVERY_S)
        with pytest.raises(AssertionError, match="acknowledged notes were lost"):
            check(writer, others[0])
