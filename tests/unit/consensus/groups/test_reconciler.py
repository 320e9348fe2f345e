"""From any configuration, a group's leaders bring it to the desired voters."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.groups.reconciler import Change, HandOver, Step, Wait, next_step
from consensus.groups.state import Enrol
from consensus.raft.messages import configuration_of
from mesh.names import NodeId
from tests.tiers import sized

NODES = [NodeId(name) for name in "abcdefgh"]
SOME = st.frozensets(st.sampled_from(NODES), max_size=5)
STORES = dict.fromkeys(NODES, b"present")


def nodes(names: str) -> frozenset[NodeId]:
    return frozenset(map(NodeId, names))


def step_of_a(voters: str, learners: str, wish: str, *, ready: str = "") -> Step | None:
    configuration = configuration_of(nodes(voters), nodes(learners))
    return next_step(NODES[0], configuration, nodes(wish), stores=STORES, enrolled=STORES, ready=nodes(ready))


def test_a_voter_goes_only_when_its_successor_has_caught_up() -> None:
    assert step_of_a("abc", "", "abd") == Change(nodes("abc"), nodes("d"))
    assert step_of_a("abc", "d", "abd") == Wait()
    assert step_of_a("abc", "d", "abd", ready="d") == Change(nodes("abd"), nodes(""))
    assert step_of_a("abd", "", "abd") is None


def test_a_leader_that_is_not_wished_for_hands_over_and_with_no_wish_all_stay() -> None:
    assert step_of_a("abcd", "", "bcd") == HandOver()
    assert step_of_a("abc", "", "") is None


@given(SOME.filter(bool), SOME, SOME.filter(bool), SOME, SOME, st.data())
@settings(max_examples=sized(165, full=500))
def test_any_configuration_comes_to_the_wish_in_few_steps_and_never_back(
    voters: frozenset[NodeId],
    learners: frozenset[NodeId],
    wish: frozenset[NodeId],
    forgetful: frozenset[NodeId],
    removed: frozenset[NodeId],
    data: st.DataObject,
) -> None:
    me, learners = data.draw(st.sampled_from(sorted(voters))), learners - voters
    stores = {node: store for node, store in STORES.items() if node not in removed - wish - {me}}
    enrolled = {**STORES, **dict.fromkeys(forgetful - {me}, b"lost")}
    ready: frozenset[NodeId] = frozenset()
    seen: list[object] = []
    while step := next_step(
        me, configuration_of(voters, learners), wish, stores=stores, enrolled=enrolled, ready=ready
    ):
        stand = (me, voters, learners, ready, dict(enrolled))
        assert stand not in seen
        seen.append(stand)
        match step:
            case Enrol(node_id=node, store_id=store_id):
                assert node not in voters | learners
                enrolled[node] = store_id
            case Change():
                assert me in step.voters
                assert step.voters - voters <= ready & wish
                assert all(enrolled[node] == stores[node] for node in step.voters | step.learners)
                voters, learners, ready = step.voters, step.learners, ready & step.learners
            case HandOver():
                me = data.draw(st.sampled_from(sorted(voters - {me})))
                assert me in wish
            case _:
                ready |= {data.draw(st.sampled_from(sorted(learners - ready)))}
    assert (voters, learners) == (wish, frozenset())
    assert len(seen) <= 3 * len(wish) + 5
