"""The leader stops a worker with one replica once its successor is built, and the successor waits for that."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

from consensus.ledger.features.runs import RestartApp, for_runs
from consensus.ledger.records import ReleaseState
from daemon.edge.untrusted.held_orders import STOP_MARGIN_S, HeldOrders
from daemon.edge.untrusted.order_contents import orders_for
from daemon.edge.untrusted.orders import OrdersVersion
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.dry_run import forecast_deploy
from tests.unit.daemon.untrusted_mesh import PLAIN, TRUSTED, assign, decrypt, three_members
from tests.unit.scheduler.cluster import member
from tests.unit.scheduler.test_rebalancing import Moving

CLOCK = "name: clock\nkind: worker\ncommand: tick\n"


def running(text=CLOCK):
    cluster = Moving()
    for number in (1, 2):
        cluster.join(member(number))
    cluster.deploy(parse(text))
    cluster.settle()
    return cluster


def make_part_time(cluster, node):
    cluster.facts.members[node] = replace(cluster.facts.members[node], may_vote=False)


CHANGES = {
    "deploy": lambda cluster, node: cluster.deploy(parse(CLOCK)),
    "restart": lambda cluster, node: cluster.say(for_runs(RestartApp("clock"))),
    "drain": lambda cluster, node: cluster.drain(node),
    "move": make_part_time,
}


@pytest.mark.parametrize("change", CHANGES)
def test_the_old_worker_runs_until_the_new_one_is_built_and_never_beside_it(change):
    cluster = running()
    cluster.building = {("clock", 1), ("clock", 2)}
    CHANGES[change](cluster, cluster.of("clock")[0].node)
    cluster.settle()
    assert [each.replaces for each in cluster.of("clock")] == ["", "clock-1"]
    assert [each.replica_id for each in cluster.healthy("clock")] == ["clock-1"]
    cluster.building.clear()
    cluster.act()
    assert ([each.replica_id for each in cluster.of("clock")], cluster.healthy("clock")) == (["clock-2"], [])
    cluster.become_healthy()
    cluster.settle()
    assert (len(cluster.healthy("clock")), cluster.state("clock")) == (1, ReleaseState.STABLE)


@pytest.mark.parametrize(("failure", "survivor"), [("building", "clock-1"), ("broken", "clock-3")])
def test_the_old_release_runs_after_a_failure(failure, survivor):
    cluster = running()
    getattr(cluster, failure).add(("clock", cluster.deploy(parse(CLOCK))))
    for _ in range(2):
        cluster.settle()
        cluster.now += 61
        cluster.settle()
    assert [(each.replica_id, each.release) for each in cluster.healthy("clock")] == [(survivor, 1)]


@pytest.mark.parametrize(
    "text", [CLOCK + "replicas: 2", CLOCK + "rollout: {max_surge: 1}", "name: clock\ncommand: serve"]
)
def test_other_apps_keep_their_rolling_update(text):
    cluster = running(text)
    cluster.deploy(parse(text))
    cluster.act()
    assert {(each.release, each.replaces) for each in cluster.of("clock")} == {(1, ""), (2, "")}


def test_the_plan_names_the_stop():
    steps = forecast_deploy(running().view(), parse(CLOCK)).steps
    assert steps[1].text.endswith("in place of clock-1, which stops first because it is the only worker")


@pytest.mark.autojump
async def test_an_untrusted_node_allows_for_the_stop_of_a_worker_on_another_node():
    state, manifest = three_members(), parse(CLOCK + "untrusted: true")
    old, new = assign(state, manifest, TRUSTED), assign(state, manifest, PLAIN)
    state._facts.assignments[new.replica_id] = replace(new, replaces=old.replica_id)
    held = HeldOrders(PLAIN, running_apps=set, on_change=lambda: None)
    held.accept(OrdersVersion(index=1), orders_for(state, PLAIN, decrypt))
    plan = held.plans[new.replica_id]
    await trio.sleep(600)
    assert held.has_predecessor(plan)
    del state._facts.assignments[old.replica_id]
    held.accept(OrdersVersion(index=2), orders_for(state, PLAIN, decrypt))
    await trio.sleep(manifest.stop.grace_s)
    assert held.has_predecessor(plan)
    await trio.sleep(STOP_MARGIN_S + 0.1)
    assert not held.has_predecessor(plan)
