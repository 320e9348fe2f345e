"""The leader's duties: from what is seen to what is proposed, and nothing sooner than it should be."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.leader_duties import Duties, GossipStatus, GroupFacts, KeyMaker, MemberObservation, Plan
from consensus.ledger.ledger_entries import (
    Admit,
    MarkBack,
    MarkOut,
    MarkRelearned,
    MarkSeen,
    PutSecret,
    RemoveMember,
    RemoveSecret,
    RotateKey,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import KeyGeneration, KeyShare, Member, MemberStatus, SecretRecord
from consensus.ledger.voters import Candidate, next_step, voter_count
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import NOW, Script, member

MAKER = KeyMaker(
    lambda purpose, generation, members, now: KeyGeneration(purpose, generation, now, (), False), lambda s: s
)


def ledger(*members: Member) -> LedgerState:
    """A ledger with these members; written straight into the facts, for how they came there is not the subject."""
    script = Script()
    for one in members:
        script.state._facts.members[one.node_id] = one
    key = script.state._facts.keys["gossip", 1]
    shares = tuple(KeyShare("gossip", 1, node, b"s") for node in script.state._facts.members)
    script.state._facts.keys["gossip", 1] = replace(key, shares=shares)
    return script.state


ME = member(1).node_id
IN_ORDER = GroupFacts(frozenset({ME}), frozenset(), frozenset(), changing=True)


def plan(
    duties: Duties, state: LedgerState, now: float, *, now_ms: int = NOW, **observations: MemberObservation
) -> Plan:
    by_id = {member(int(name[1:])).node_id: seen for name, seen in observations.items()}
    return duties.plan(now, now_ms, state, by_id, IN_ORDER)


def test_down_becomes_out_after_three_seconds_and_not_before() -> None:
    duties, state = Duties(ME, MAKER), ledger(member(2))
    early = plan(duties, state, 2.9, n2=MemberObservation(GossipStatus.DOWN, 0.0))
    assert early.entries == ()
    assert early.again_at == 3.0
    late = plan(duties, state, 3.0, n2=MemberObservation(GossipStatus.DOWN, 0.0))
    assert [type(entry) for entry in late.entries] == [MarkOut]


def test_a_flapping_node_is_given_twice_the_time_with_each_flap() -> None:
    duties, state = Duties(ME, MAKER), ledger(member(2))
    plan(duties, state, 1.0, n2=MemberObservation(GossipStatus.DOWN, 0.0))
    plan(duties, state, 2.0, n2=MemberObservation(GossipStatus.ALIVE, 2.0))
    assert plan(duties, state, 13.0, n2=MemberObservation(GossipStatus.DOWN, 10.0)).entries == ()
    assert plan(duties, state, 16.0, n2=MemberObservation(GossipStatus.DOWN, 10.0)).entries != ()
    assert plan(duties, state, 403.0, n2=MemberObservation(GossipStatus.DOWN, 400.0)).entries != ()


def test_a_node_that_went_down_while_there_was_no_leader_gets_time_to_reconnect() -> None:
    duties, state = Duties(ME, MAKER, began=20.0), ledger(member(2), member(3))
    observations = {
        "n2": MemberObservation(GossipStatus.DOWN, 5.0),
        "n3": MemberObservation(GossipStatus.DOWN, 19.5),
    }  # n3 was the previous leader
    assert plan(duties, state, 20.0, **observations).entries == ()
    assert [entry.node_id for entry in plan(duties, state, 22.5, **observations).entries] == [member(3).node_id]
    assert len(plan(duties, state, 28.0, **observations).entries) == 2


def test_suspicion_alone_moves_nothing() -> None:
    assert (
        plan(Duties(ME, MAKER), ledger(member(2)), 100.0, n2=MemberObservation(GossipStatus.SUSPECT, 0.0)).entries == ()
    )


def test_a_node_that_left_is_out_at_once_and_one_that_came_back_is_back() -> None:
    duties, state = Duties(ME, MAKER), ledger(member(2))
    (out,) = plan(duties, state, 0.0, n2=MemberObservation(GossipStatus.LEFT, 0.0)).entries
    assert isinstance(out, MarkOut)
    script = Script()
    script.state._facts.members[member(2).node_id] = member(2)
    script.say(out)
    key = script.state._facts.keys["gossip", 1]
    script.state._facts.keys["gossip", 1] = replace(
        key, shares=tuple(KeyShare("gossip", 1, node, b"s") for node in script.state.members)
    )
    assert plan(duties, script.state, 1.0, n2=MemberObservation(GossipStatus.ALIVE, 1.0)).entries == (
        MarkBack(member(2).node_id),
    )


def test_a_member_is_marked_at_first_sight_and_reaped_if_never_seen() -> None:
    unseen = replace(member(2), seen_alive=False)
    duties, state = Duties(ME, MAKER), ledger(unseen)
    assert plan(duties, state, 0.0, n2=MemberObservation(GossipStatus.ALIVE, 0.0)).entries == (
        MarkSeen((unseen.node_id,)),
    )
    duties = Duties(ME, MAKER)
    assert plan(duties, state, 0.0).entries == ()
    assert plan(duties, state, 599.0).entries == ()
    (reaped,) = plan(duties, state, 600.0).entries
    assert isinstance(reaped, RemoveMember)


def test_a_living_member_is_never_reaped_however_long_the_leader_was_away() -> None:
    duties, state = Duties(ME, MAKER), ledger(replace(member(2), seen_alive=False))
    plan(duties, state, 0.0)
    (seen,) = plan(duties, state, 900.0, n2=MemberObservation(GossipStatus.ALIVE, 899.0)).entries
    assert isinstance(seen, MarkSeen)


def test_a_key_that_a_removed_member_held_is_replaced() -> None:
    script = Script()
    script.invite()
    script.say(Admit("t", member(2), (KeyShare("gossip", 1, member(2).node_id, b"g"),)))
    script.say(RemoveMember(member(2).node_id, ""))
    (rotation,) = plan(Duties(ME, MAKER), script.state, 0.0).entries
    assert isinstance(rotation, RotateKey)
    assert rotation.key.generation == 2


@pytest.mark.parametrize("meanwhile", ["nothing", "set", "removed"])
def test_a_secret_under_an_old_key_is_sealed_anew_unless_somebody_was_quicker(meanwhile: str) -> None:
    """Between the look and the entry an owner may set it, or take it away: that was acknowledged, and holds."""
    script, old = Script(), SecretRecord("KEY", 1, b"old value", 0)
    for generation in (1, 2):
        script.say(RotateKey(KeyGeneration("data", generation, 0, (KeyShare("data", generation, ME, b"s"),), False)))
    script.say(PutSecret(old))
    keys = KeyMaker(MAKER.make, lambda secret: replace(secret, generation=2, ciphertext=b"old value, sealed anew"))
    planned = [each for each in plan(Duties(ME, keys), script.state, 0.0).entries if isinstance(each, PutSecret)]
    by_its_owner = {"set": PutSecret(replace(old, ciphertext=b"new value")), "removed": RemoveSecret("KEY")}
    for entry in [*([by_its_owner[meanwhile]] if meanwhile in by_its_owner else []), *planned]:
        script.say(entry)
    held = {name: secret.ciphertext for name, secret in script.state.secrets.items()}
    expected = {"nothing": {"KEY": b"old value, sealed anew"}, "set": {"KEY": b"new value"}, "removed": {}}
    assert (len(planned), held) == (1, expected[meanwhile])


def test_a_lost_log_is_forgiven_only_outside_the_configuration() -> None:
    lost = replace(member(2), relearn=True)
    duties, state = Duties(ME, MAKER), ledger(lost)
    observations = {lost.node_id: MemberObservation(GossipStatus.ALIVE, 0.0)}
    inside = GroupFacts(frozenset({ME, lost.node_id}), frozenset(), frozenset(), changing=False)
    told = duties.plan(0.0, NOW, state, observations, inside)
    assert told.entries == ()
    assert told.step is not None
    assert told.step.voters == {ME}
    outside = GroupFacts(frozenset({ME}), frozenset(), frozenset(), changing=False)
    assert duties.plan(0.0, NOW, state, observations, outside).entries == (MarkRelearned(lost.node_id),)


def test_a_leader_alone_owes_nobody_what_its_lost_log_had_promised() -> None:
    """It can only have got there by opening an epoch."""
    state = ledger()
    state._facts.members[ME] = replace(state.members[ME], relearn=True)
    alone = GroupFacts(frozenset({ME}), frozenset(), frozenset(), changing=False)
    assert Duties(ME, MAKER).plan(0.0, NOW, state, {}, alone).entries == (MarkRelearned(ME),)


# --- voters ----------------------------------------------------------------------------------------------------


def candidates(
    count: int, *, dead: tuple[int, ...] = (), caught_up: tuple[int, ...] = (), zones: str = ""
) -> dict[NodeId, Candidate]:
    made = {}
    for number in range(1, count + 1):
        zone = zones[number - 1] if zones else ""
        one = replace(member(number), zone=zone)
        made[one.node_id] = Candidate(one, number not in dead, 11.0 if number in dead else 0.0, number in caught_up)
    return made


def ids(*numbers: int) -> frozenset[NodeId]:
    return frozenset(member(number).node_id for number in numbers)


@pytest.mark.parametrize(("eligible", "voters"), [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)])
def test_how_many_voters(eligible: int, voters: int) -> None:
    assert voter_count(eligible) == voters


def test_a_newcomer_is_a_learner_until_it_caught_up() -> None:
    first = next_step(ME, candidates(2), ids(1), frozenset())
    assert first is not None
    assert (first.voters, first.learners) == (ids(1), ids(2))
    assert next_step(ME, candidates(2), ids(1), ids(2)) is None
    second = next_step(ME, candidates(2, caught_up=(2,)), ids(1), ids(2))
    assert second is not None
    assert (second.voters, second.learners) == (ids(1, 2), frozenset())


def test_a_person_is_told_who_votes_now_and_who_no_more() -> None:
    """An event that only names whom it is about leaves open whether they came or went."""
    names = {number: member(number).name for number in (2, 3, 4)}
    first = next_step(ME, candidates(2), ids(1), frozenset())
    second = next_step(ME, candidates(2, caught_up=(2,)), ids(1), ids(2))
    swap = next_step(ME, candidates(4, dead=(3,), caught_up=(4,)), ids(1, 2, 3), ids(4))
    removed = next_step(ME, candidates(1), ids(1, 2), frozenset())
    assert first and second and swap and removed
    assert first.reason == f"catching up to become a voter: {names[2]}"
    assert second.reason == f"added as voter: {names[2]}"
    assert swap.reason == f"added as voter: {names[4]}; removed as voter: {names[3]}"
    assert removed.reason == f"removed as voter: {member(2).node_id}"


def test_a_dead_voter_stays_until_somebody_can_take_its_place() -> None:
    assert next_step(ME, candidates(3, dead=(3,)), ids(1, 2, 3), frozenset()) is None
    step = next_step(ME, candidates(4, dead=(3,)), ids(1, 2, 3), frozenset())
    assert step is not None
    assert step.learners == ids(4)
    step = next_step(ME, candidates(4, dead=(3,), caught_up=(4,)), ids(1, 2, 3), ids(4))
    assert step is not None
    assert step.voters == ids(1, 2, 4)


def test_a_draining_voter_stays_until_somebody_took_its_place() -> None:
    draining = candidates(4)
    node_id = member(3).node_id
    draining[node_id] = replace(draining[node_id], member=replace(member(3), status=MemberStatus.DRAINING))
    step = next_step(ME, draining, ids(1, 2, 3), frozenset())
    assert step is not None
    assert (step.voters, step.learners) == (ids(1, 2, 3), ids(4))
    assert next_step(ME, draining, ids(1, 2, 3), ids(4)) is None
    ready = {known: replace(one, caught_up=known == member(4).node_id) for known, one in draining.items()}
    step = next_step(ME, ready, ids(1, 2, 3), ids(4))
    assert step is not None
    assert step.voters == ids(1, 2, 4)


@pytest.mark.parametrize(("before", "after"), [((1,), (1, 2)), ((1, 2, 3), (1, 2, 3, 4))])
def test_a_draining_leader_lets_others_vote_beside_it(before: tuple[int, ...], after: tuple[int, ...]) -> None:
    """It votes until somebody else leads. Nobody else could ever lead if it kept the newcomer out."""
    known = candidates(max(after), caught_up=after)
    known[ME] = replace(known[ME], member=replace(known[ME].member, status=MemberStatus.DRAINING))
    learning = next_step(ME, known, ids(*before), frozenset())
    assert learning is not None
    assert (learning.voters, learning.learners) == (ids(*after), frozenset()) or learning.learners == ids(max(after))
    step = next_step(ME, known, ids(*before), ids(max(after)))
    assert step is not None
    assert (step.voters, step.learners) == (ids(*after), frozenset())
    assert next_step(ME, known, ids(*after), frozenset()) is None


def test_no_step_without_a_living_majority_of_the_new_voters() -> None:
    gone = candidates(3, dead=(2, 3))
    assert next_step(ME, gone, ids(1, 2, 3), frozenset()) is None


@pytest.mark.parametrize(("voters", "learners"), [((1, 2, 3), (4,)), ((1, 2, 3, 4), ())])
def test_a_node_that_lost_its_log_leaves_while_a_drained_voter_must_stay(voters, learners) -> None:
    known = candidates(4, dead=(2,))
    for changed in (replace(member(3), status=MemberStatus.DRAINING), replace(member(4), relearn=True)):
        known[changed.node_id] = replace(known[changed.node_id], member=changed)
    step = next_step(ME, known, ids(*voters), ids(*learners))
    assert step is not None
    assert (step.voters, step.learners) == (ids(1, 2, 3), frozenset())
    assert next_step(ME, known, step.voters, step.learners) is None


def test_voters_spread_over_zones_where_they_can() -> None:
    step = next_step(ME, candidates(4, zones="aabc"), ids(1), frozenset())
    assert step is not None
    assert step.learners >= ids(3, 4)


@pytest.mark.parametrize("silent", [2, 3])
def test_a_crowded_zone_gives_up_the_voter_that_has_just_died(silent: int) -> None:
    seen = candidates(4, caught_up=(4,), zones="aaab")
    seen[member(silent).node_id] = replace(seen[member(silent).node_id], alive=False, down_for_s=1.0)
    step = next_step(ME, seen, ids(1, 2, 3), ids(4))
    assert step is not None
    assert step.voters == ids(1, 2, 3, 4) - ids(silent)


def test_repeated_steps_reach_a_fixed_point_from_any_size() -> None:
    for count in range(1, 10):
        voters, learners = ids(1), frozenset[NodeId]()
        caught: tuple[int, ...] = ()
        for _ in range(30):
            step = next_step(ME, candidates(count, caught_up=caught), voters, learners)
            if step is None and caught == tuple(range(1, count + 1)):
                break
            if step is not None:
                voters, learners = step.voters, step.learners
            caught = tuple(range(1, count + 1))
        assert len(voters) == voter_count(count)
        assert not learners
