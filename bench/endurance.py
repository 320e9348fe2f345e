"""Claim: two hours of consecutive faults lose no data, need no operator, and leak no memory.

Five daemons run in separate network namespaces, with the app `whereami` on all and the exclusive app `witness` on one.
The faults come in a seeded random order: every partition of `bench.cuts`, kills of up to three daemons or whole
machines at once, a wiped disk, and a redeploy. Meanwhile clients write to the cluster state through every node and send
app requests. After each fault the nodes must converge unaided, serve the app, and have every acknowledged write. The
first two nodes are never killed, so their memory and file descriptors reveal leaks. `--count` is the number of minutes.
No other system is compared.
"""

from __future__ import annotations

import http.client
import os
import random
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench.cuts import CUTS, STEPPED_S
from bench.harness import Claim, Figure, Run, main
from bench.machine import ROOT
from bench.processes import own_mib
from bench.samples import NotMeasuredError
from mesh.errors import FreecloudError
from tests.e2e.at_work import AtWork
from tests.e2e.clerk import Clerk
from tests.e2e.cluster import forget, wait_until
from tests.e2e.cuts import WHEREAMI, disagreements, keep_evidence, lives, mesh_with_apps, overlaps
from tests.e2e.namespaces import NetworkCluster, Resident, missing

ELDERS = 2
CLERKS = 4
VISIT_PAUSE_S = 0.1
SEED = 67
EVIDENCE = ROOT / ".soak" / "endurance"
HEALED_S_MAX = 60.0
WARM_S = 3600.0
"""By then what is bounded has reached its bound: events, records of requests that failed, notes of gossip. These fill
with the faults, and slowly: with 2,000 of each that takes most of an hour."""

TELLS_S = 1800.0
"""Less says nothing of a slope."""

MEMORY_MIB_PER_HOUR = 2.0
DESCRIPTORS_PER_HOUR = 2.0


@dataclass(frozen=True, slots=True)
class Sample:
    """One node at one time."""

    at_s: float
    memory_mib: float
    descriptors: int
    replicas: int = 0  # each takes descriptors for as long as it is there


@dataclass(slots=True)
class Account:
    """What came of it so far."""

    faults: Counter[str] = field(default_factory=Counter)
    unhealed: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    twice: set[str] = field(default_factory=set)
    samples: dict[str, list[Sample]] = field(default_factory=dict)


class Visitor(AtWork):
    """Asks one node's ingress for the app all the while, so that what a fault leaves behind there shows as well."""

    def __init__(self, node: Resident) -> None:
        self._node = node
        super().__init__(f"visitor of {node.name}", VISIT_PAUSE_S)
        self.asked = self.served = 0

    def work(self) -> None:
        self.asked += 1
        with suppress(OSError, http.client.HTTPException):  # its node may be cut off from every replica
            self.served += self._node.get("whereami", timeout=2.0)[0] == 200


def measure(run: Run) -> None:
    def drawn(names: Sequence[str], rng: random.Random) -> Iterator[str]:
        until = time.monotonic() + run.count * 60
        while time.monotonic() < until:
            yield rng.choice(names)

    endure(run, drawn)


def endure(run: Run, order: Callable[[Sequence[str], random.Random], Iterable[str]]) -> None:
    """The faults that `order` picks of all that there are."""
    if why := missing():
        raise NotMeasuredError(why)
    account = Account()
    rng = random.Random(SEED)
    with ExitStack() as stack:
        mesh = stack.enter_context(mesh_with_apps())
        clerks = [stack.enter_context(Clerk(number, mesh.nodes)) for number in range(CLERKS)]
        visitors = [stack.enter_context(Visitor(node)) for node in mesh.nodes[:ELDERS]]
        began = time.monotonic()
        faults = {**{name: partial(cut, mesh) for name, cut in CUTS.items()}, **others(mesh, rng)}
        look(run, account, mesh, clerks, "the start", began)
        for name in order(sorted(faults), rng):
            strike(run, account, name, faults[name])
            look(run, account, mesh, clerks, name, began)
        changes = sum(clerk.changes for clerk in clerks)
    tell(run, account, changes)
    asked = sum(visitor.asked for visitor in visitors)
    run.figure(Figure("requests for the app served", sum(visitor.served for visitor in visitors), "", f"of {asked}"))


def strike(run: Run, account: Account, name: str, fault: Callable[[], None]) -> None:
    account.faults[name] += 1
    try:
        fault()
    except (AssertionError, FreecloudError) as error:
        account.unhealed.append(f"{name}: {error}")
        run.note(account.unhealed[-1])


def look(run: Run, account: Account, mesh: NetworkCluster, clerks: Sequence[Clerk], after: str, began: float) -> None:
    """All agree, nobody acted by hand, and everything that was answered is there.

    Raises:
        NotMeasuredError: They never agreed again: what comes after that would say nothing.
    """
    mesh.heal()
    with resting(clerks):
        since = time.monotonic()
        try:
            wait_until("all to agree", partial(agreed, mesh), HEALED_S_MAX)
        except AssertionError as error:
            keep_evidence(mesh.nodes, folder := EVIDENCE / str(time.time_ns()))
            run.note(f"what the nodes said and logged is in {folder.relative_to(ROOT)}")
            account.unhealed.append(f"after {after}: {error}")
            run.note(account.unhealed[-1])
            try:
                wait_until("all to agree after all", partial(agreed, mesh), 5 * HEALED_S_MAX)
            except AssertionError as never:
                where = f"after {after}, {sum(account.faults.values())} faults in"
                raise NotMeasuredError(f"{where}: {never}; {after_a_write(mesh)}") from never
        took_s = time.monotonic() - since
        lost = [what for clerk in clerks for what in clerk.missing(mesh.nodes)]
    account.lost += [f"after {after}: {what}" for what in lost]
    account.twice |= set(overlaps(lives(mesh.nodes[0])))
    for node in mesh.nodes:
        if node.get("whereami", timeout=HEALED_S_MAX)[0] != 200:
            account.unhealed.append(f"after {after}: {node.name} does not answer for the app")
    at_s = time.monotonic() - began
    for node in mesh.nodes[:ELDERS]:
        account.samples.setdefault(node.name, []).append(sample(node, at_s))
    last = [account.samples[node.name][-1] for node in mesh.nodes[:ELDERS]]
    memory = ", ".join(f"{one.memory_mib:.1f} MiB, {one.descriptors} descriptors for {one.replicas}" for one in last)
    run.note(f"{at_s / 60:.1f} min: all agree {took_s:.1f} s after {after}; {len(lost)} lost; {memory}")


def agreed(mesh: NetworkCluster) -> bool:
    """True, or an AssertionError that says why not."""
    found = disagreements({node.name: node.status() for node in mesh.nodes})
    assert not found, "; ".join(found)
    return True


def after_a_write(mesh: NetworkCluster) -> str:
    """Whether one more change ends a disagreement: then it was the ledger's, and not gossip's or an app's."""
    try:
        mesh.nodes[0].client.call("PUT", "/v1/secrets/once_more", body={"value": "x"})
        wait_until("all to agree", partial(agreed, mesh), HEALED_S_MAX)
    except (AssertionError, FreecloudError) as error:
        return f"after one more write: {error}"
    return "one more write ended it"


@contextmanager
def resting(clerks: Sequence[Clerk]) -> Iterator[None]:
    for clerk in clerks:
        clerk.rest()
    try:
        yield
    finally:
        for clerk in clerks:
            clerk.go_on()


def sample(node: Resident, at_s: float) -> Sample:
    pid = node.pid
    assert pid is not None, f"{node.name} is gone, and nobody killed it"
    (replicas,) = (row["replicas"] for row in node.client.get("/v1/nodes")["nodes"] if row["name"] == node.name)
    return Sample(at_s, own_mib(pid), len(list(Path(f"/proc/{pid}/fd").iterdir())), replicas)


def others(mesh: NetworkCluster, rng: random.Random) -> dict[str, Callable[[], None]]:
    """What is no cut: daemons end and are brought back, as by a service manager, and people work."""
    mortals = mesh.nodes[ELDERS:]

    def again(*nodes: Resident) -> None:
        for node in nodes:
            done = node.up()
            assert done.status == 0, f"{node.name} did not start again: {done.err}"

    def killed() -> None:
        victim = rng.choice(mortals)
        victim.kill_daemon()
        again(victim)

    def two_destroyed() -> None:
        victims = rng.sample(mortals, 2)
        for victim in victims:
            victim.destroy()
        again(*victims)

    def majority_destroyed() -> None:
        for node in mortals:
            node.destroy()
        again(*mortals)

    def ended() -> None:
        victim = rng.choice(mortals)
        pid = victim.pid
        assert pid is not None
        os.kill(pid, signal.SIGTERM)
        wait_until(f"{victim.name} to end", lambda: victim.pid is None)
        again(victim)

    def emptied() -> None:
        victim = rng.choice(mortals)
        victim.destroy()
        forget(victim)
        again(victim)

    def deployed() -> None:
        done = rng.choice(mesh.nodes).run("deploy", "--manifest", str(WHEREAMI))
        assert done.status == 0, done.err

    def stepped_clocks() -> None:
        """Unlike those of `bench.cuts`, among changes: nobody agrees at every moment."""
        for seconds in (3600, -3600, 0):
            mesh.nodes[0].step_clock(seconds)
            mesh.nodes[1].step_clock(-seconds)
            time.sleep(STEPPED_S)

    return {
        "stepped clocks": stepped_clocks,
        "a daemon killed": killed,
        "two nodes destroyed": two_destroyed,
        "the majority destroyed": majority_destroyed,
        "a daemon ended": ended,
        "a disk emptied": emptied,
        "a deploy": deployed,
    }


def tell(run: Run, account: Account, changes: int) -> None:
    count = sum(account.faults.values())
    basis = f"{count} faults of {len(account.faults)} kinds in {run.count} min"
    for name, found in (
        ("faults that did not heal by themselves", account.unhealed),
        ("answered changes that were lost", account.lost),
        ("exclusive runs that overlap another", account.twice),
    ):
        for each in sorted(found):
            run.note(f"{name}: {each}")
        run.figure(Figure(name, len(found), "", basis, target=1, counted=True))
    run.figure(Figure("changes answered", changes, "", basis))
    # Descriptors need no warming up, and a look meets ten more or fewer: one hour of them makes a slope by chance.
    for what, unit, target, since_s, value in (
        ("memory", "MiB/h", MEMORY_MIB_PER_HOUR, WARM_S, lambda each: each.memory_mib),
        ("descriptors", "/h", DESCRIPTORS_PER_HOUR, 0.0, lambda each: each.descriptors),
    ):
        slopes = [slope_per_hour(samples, value, since_s) for samples in account.samples.values()]
        worst = max((slope for slope in slopes if slope is not None), default=None)
        if worst is None:
            run.skip(f"{what}: less than {(since_s + TELLS_S) / 60:.0f} min say nothing of a slope")
        else:
            basis = f"steepest of {ELDERS} nodes, from minute {since_s / 60:.0f} on"
            run.figure(Figure(f"{what}, slope", worst, unit, basis, target, counted=True))
        if worst is not None and since_s:
            whole = max(slope_per_hour(samples, value, 0.0) or 0.0 for samples in account.samples.values())
            run.figure(Figure(f"{what}, slope with the warming up", whole, unit, f"steepest of {ELDERS} nodes"))


def slope_per_hour(
    samples: Sequence[Sample], value: Callable[[Sample], float], since_s: float = WARM_S
) -> float | None:
    """By least squares, of what was taken when the node was warm; None: too short a time.

    A sample is compared with those of as many replicas: one that moves here late in the run is no leak.
    """
    warm = [each for each in samples if each.at_s >= since_s]
    if len(warm) < 3 or warm[-1].at_s - warm[0].at_s < TELLS_S:
        return None
    times_s: list[float] = []
    values: list[float] = []
    for replicas in {each.replicas for each in warm}:
        alike = [each for each in warm if each.replicas == replicas]
        middle_s = statistics.fmean(each.at_s for each in alike)
        times_s += [each.at_s - middle_s for each in alike]
        values += map(value, alike)
    return 3600 * statistics.linear_regression(times_s, values).slope


CLAIM = Claim("endurance", __doc__ or "", measure, smoke=3, full=120, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
