"""The planner of the managed PostgreSQL server comes to rest, on up to seven nodes in any zones and roles."""

from math import inf

from hypothesis import example, given, settings
from hypothesis import strategies as st

from consensus.ledger.features.replica_sets import CHAIN_MAX, Step
from consensus.ledger.ledger_entries import RemoveMember
from consensus.ledger.records import UNTIL_RESTARTED
from scheduler.replication.model import hosts_of
from scheduler.replication.observations import REPLACE_SPARE_S
from tests.sim.postgres import TICK_S, World
from tests.tiers import sized

ROLES = ("always-on", "part-time", "drained", "stopping", "stopped", "removed", "off", "full", "unfit")
QUIET_S = REPLACE_SPARE_S + 10
"""Longer than every timeout of the planner."""

STEPS_MAX = 12
"""Each of three members may be removed, copied, admitted, and change its place once."""

NODES = st.lists(
    st.tuples(st.sampled_from(("", "x", "y", "z")), st.just("always-on") | st.sampled_from(ROLES)),
    min_size=1,
    max_size=7,
)


def take_role(world, node, role):
    if role == "part-time":
        world.change_role(node)
    elif role in ("drained", "stopping", "stopped"):
        world.change_member(node, True, 0 if role == "drained" else UNTIL_RESTARTED)
    elif role == "removed" and node is not world.nodes[0]:  # the founder proposes the removal
        world.script.say(RemoveMember(node.id, "removed"))
        world.hosts = hosts_of(world.state)
    elif role == "full":
        node.until["full"] = inf
    elif role == "unfit" and world.server.member_on(node.id) is None:
        node.unfit = "it has no sandbox"
    if role in ("stopped", "removed", "off"):
        world.kill(node, inf)


def come_to_rest(world):
    """Run until the planner has proposed nothing, accepted or not, for longer than its timeouts."""
    before, began = sum(world.steps[step] for step in Step), world.now
    while world.now < max(began, world.plan_at) + QUIET_S:
        world.run(TICK_S)
        assert sum(world.steps[step] for step in Step) - before <= STEPS_MAX, world.steps
        assert world.now - began < STEPS_MAX * QUIET_S, "the planner repeats a step that is refused"


@settings(max_examples=sized(60, full=600), deadline=None, derandomize=True, database=None)
@given(nodes=NODES, seed=st.integers(0, 20), has_settled=st.booleans())
@example(nodes=[(zone, "always-on") for zone in "xxyy"], seed=0, has_settled=False)
def test_the_planner_reaches_a_fixed_point(nodes, seed, has_settled):
    world = World(seed, len(nodes), zones=[zone for zone, _ in nodes])
    world.is_faulty = False
    if has_settled:
        world.run(40)
    for node, (_, role) in zip(world.nodes, nodes, strict=True):
        take_role(world, node, role)
    come_to_rest(world)
    server = world.server
    world.elect(world.leader)  # a new leader has forgotten the timers and the failed copies
    come_to_rest(world)
    assert world.server == server
    if all(role == "always-on" for _, role in nodes):
        assert server.in_sync and server.joiner is None and len(server.chain) == min(CHAIN_MAX, len(nodes))
        zones = {world.hosts[each.node].zone for each in server.chain}
        assert len(zones) == min(CHAIN_MAX, len({zone for zone, _ in nodes}))
