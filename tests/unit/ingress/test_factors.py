"""Distance, zones and pressure shift requests between replicas, and starve none of them."""

from __future__ import annotations

import heapq
import math
import random
from collections import Counter
from collections.abc import Mapping

import pytest

from gossip.members import MemberState
from gossip.record import ReplicaPressure
from gossip.view import MemberView
from scheduler.agent.pressure import CPU_MARGIN, CPU_STEPS, Stepper
from scheduler.ingress.balance import Balancer, Score
from scheduler.ingress.factors import Factors, cost_factors, distance_factor
from scheduler.ingress.routes import Target
from tests.unit.gossip.network import a_record
from tests.unit.ingress.test_balance import ALL, ONE, THREE, TWO
from tests.unit.scheduler.cluster import member

REQUESTS = 3000


def shares(factors: Mapping[Target, float], latency_s: Mapping[Target, float], pause_s: float) -> dict[Target, float]:
    """Send requests at a fixed rate, and return each replica's share."""
    balancer, counts = Balancer(random.Random(1)), Counter[Target]()
    balancer.set_factors(factors)
    flying: list[tuple[float, Target]] = []
    for number in range(REQUESTS):
        now = number * pause_s
        while flying and flying[0][0] <= now:
            at, done = heapq.heappop(flying)
            balancer.end(at, done, latency_s[done])
        target = balancer.choose(now, list(latency_s))
        assert target is not None
        balancer.begin(target)
        heapq.heappush(flying, (now + latency_s[target], target))
        counts[target] += 1
    return {target: counts[target] / REQUESTS for target in latency_s}


@pytest.mark.parametrize("factor", [1.25, 1.5, 3.0, 4.5])
def test_with_nothing_in_flight_a_factor_lowers_a_share_in_proportion(factor: float) -> None:
    found = shares({ONE: factor}, {ONE: 0.005, TWO: 0.005}, 0.1)
    assert found[ONE] == pytest.approx(1 / (2 * factor), abs=0.03)


@pytest.mark.parametrize("factor", [1.5, 3.0])
def test_under_load_the_requests_in_flight_follow_the_factor(factor: float) -> None:
    found = shares({ONE: factor}, {ONE: 0.02, TWO: 0.02}, 0.0005)
    assert found[ONE] == pytest.approx(1 / (1 + factor), abs=0.03)


@pytest.mark.parametrize("latency_s", [0.005, 0.1, 1.0])
@pytest.mark.parametrize("pause_s", [0.01, 2.0])
def test_the_highest_factor_starves_no_replica(latency_s: float, pause_s: float) -> None:
    assert shares({ONE: 13.5}, dict.fromkeys(ALL, latency_s), pause_s)[ONE] > 0.01


@pytest.mark.parametrize("pause_s", [0.001, 0.1])
def test_equal_factors_change_no_choice(pause_s: float) -> None:
    latency_s = dict.fromkeys(ALL, 0.01)
    assert shares(dict.fromkeys(ALL, 3.0), latency_s, pause_s) == shares({}, latency_s, pause_s)


def test_a_slow_replica_in_this_zone_loses_to_fast_ones_elsewhere() -> None:
    assert shares({TWO: 1.5, THREE: 1.5}, {ONE: 0.2, TWO: 0.005, THREE: 0.005}, 0.25)[ONE] < 0.1


@pytest.mark.parametrize("total_percent", [90, 101, 149, 199, 399, 790])
def test_feedback_through_late_reports_neither_swings_the_load_nor_keeps_gossip_busy(total_percent: int) -> None:
    """The CPU use of two equal replicas follows their shares, and the balancer hears of it a report later."""
    balancer, rng = Balancer(random.Random(1)), random.Random(2)
    steppers = {target: Stepper(CPU_STEPS, CPU_MARGIN) for target in (ONE, TWO)}
    reported, changes, first_shares = dict.fromkeys(steppers, 0), 0, []
    for now in range(0, 600, 10):
        counts = Counter(balancer.choose(now, (ONE, TWO)) for _ in range(300))
        first_shares.append(counts[ONE] / 300)
        balancer.set_factors({target: Factors(False, step, 0).pressure for target, step in reported.items()})
        for target, stepper in steppers.items():
            step = stepper.add(now, total_percent * counts[target] / 300 * rng.uniform(0.95, 1.05))
            changes += step != reported[target]
            reported[target] = step
    assert all(0.25 < share < 0.75 for share in first_shares)
    assert sum(first_shares) / len(first_shares) == pytest.approx(0.5, abs=0.05)
    assert changes <= 12


def test_the_factors_come_from_the_zones_and_from_the_record_of_the_replicas_own_node() -> None:
    nodes = [member(1, zone="a"), member(2, zone="a"), member(3, zone="b"), member(4)]
    members = {one.node_id: one for one in nodes}
    targets = [Target("web", f"web-{number}", number, one.node_id) for number, one in enumerate(nodes, 1)]
    pressures = (ReplicaPressure("web-3", 100, 90), ReplicaPressure("web-1", 400, 0))
    third = nodes[2].node_id
    views = {third: MemberView(third, MemberState.ALIVE, 1, 0.0, a_record("c", pressures=pressures), 0.0, "")}
    found = cost_factors(targets, nodes[0].node_id, members, views, lambda node: 0.021 if node == third else 0.001)
    assert found == {targets[1]: 1.5, targets[2]: 2.5 * 1.5 * 2.5, targets[3]: 1.5 * 1.5}
    found = cost_factors(targets, nodes[3].node_id, members, views, lambda node: 0.001)
    assert found == {targets[0]: 1.5, targets[1]: 1.5, targets[2]: 1.5 * 2.5}


@pytest.mark.parametrize(("trusted", "is_avoided"), [(True, True), (False, False)])
def test_a_replica_on_a_trusted_node_with_a_full_disk_is_avoided(trusted: bool, is_avoided: bool) -> None:
    nodes = [member(1, trusted=trusted), member(2), member(3)]
    targets = [Target("web", f"web-{number}", number, one.node_id) for number, one in enumerate(nodes, 1)]
    full = nodes[0].node_id
    views = {full: MemberView(full, MemberState.ALIVE, 1, 0.0, a_record("a", disk_free_bytes=0), 0.0, "")}
    factors = cost_factors(targets, full, {one.node_id: one for one in nodes}, views, lambda node: 0.001)
    assert (shares(factors, dict.fromkeys(targets, 0.9), 1.0)[targets[0]] < 0.001) == is_avoided
    assert shares(factors, {targets[0]: 0.1}, 1.0) == {targets[0]: 1.0}


@pytest.mark.parametrize(("rtt_s", "factor"), [(0.0001, 1.5), (0.009, 1.5), (0.021, 2.5), (0.4, 3.0), (math.inf, 1.5)])
def test_the_distance_factor_is_coarse_and_bounded(rtt_s: float, factor: float) -> None:
    assert distance_factor(rtt_s) == factor


@pytest.mark.parametrize("pause_s", [0.0005, 0.1])
def test_under_equal_load_the_nearer_replica_gets_more_requests(pause_s: float) -> None:
    found = shares({TWO: distance_factor(0.001), THREE: distance_factor(0.021)}, dict.fromkeys(ALL, 0.02), pause_s)
    assert found[ONE] > found[TWO] + 0.1 > found[THREE] + 0.2 > 0.3


@pytest.mark.parametrize(
    ("cpu", "memory", "factor"), [(0, 0, 1.0), (50, 0, 1.25), (100, 80, 1.5), (400, 95, 3.0), (10**9, -5, 3.0)]
)
def test_the_pressure_factor_is_bounded(cpu: int, memory: int, factor: float) -> None:
    assert Factors(False, cpu, memory).pressure == factor


def test_a_score_is_the_product_of_its_parts() -> None:
    balancer = Balancer(random.Random(1))
    balancer.set_factors({ONE: 1.5})
    for _ in range(3):
        balancer.begin(ONE)
    balancer.end(0.0, ONE, 0.22)
    balancer.end(0.0, ONE, None)
    assert balancer.score(0.0, ONE) == pytest.approx(Score(2 * 2 * 1.5, 1, 0.04, 1, 1.0))
    assert balancer.score(0.0, TWO) == Score(1.0, 0, 0.02, 0, 0.0)
