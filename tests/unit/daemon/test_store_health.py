"""What the owner is told about replicated volumes, and the store that a forced recovery chooses."""

from dataclasses import replace

import pytest

from consensus.ledger.features.replica_sets import Keep, Member, Retired
from consensus.ledger.features.volume_records import (
    AppVolumes,
    Reason,
    Replication,
    RetiredStore,
    SnapshotPart,
    Volume,
    VolumeSnapshot,
)
from consensus.ledger.main_node import Pair
from daemon.api.volumes.stores import replication_document
from daemon.apps.volumes.stores.choice import choose_store
from daemon.apps.volumes.stores.health import Health
from daemon.apps.volumes.stores.messages import StoreFacts
from daemon.apps.volumes.warnings import Loss
from scheduler.replication.model import Host, State
from scheduler.replication.volume_model import NodeReport, Placement, StoreReport

A, B, C = (Member(name * 16, name, 5) for name in "abc")
SAVED_MS = 1_800_000_000_000
SNAPSHOT = VolumeSnapshot(1, Reason.SCHEDULE, SAVED_MS, (SnapshotPart("data", "0" * 64, 1),))


def health_of(chain=(A, B, C), *, down="", stores=None, nodes=None, group=None, **changes):
    """Describe a healthy app on n-a, n-b and n-c, with these changes of the reports and of the record."""
    replication = Replication("g" * 16, chain, in_sync=len(chain) > 1, is_alone=len(chain) == 1)
    replication = replace(replication, **group or {})
    volumes = (Volume("data", "f", 1, SAVED_MS, is_replicated=True),)
    record = AppVolumes("notes", "a", "r", volumes=volumes, snapshots=(SNAPSHOT,), replication=replication)
    reports = {}
    for member in (each for each in (A, B, C) if each.node not in down):
        store = StoreReport("notes", member.id, State.RUNNING, 1, member == A, member != A, 10)
        store = replace(store, **(stores or {}).get(member.node, {}))
        reports[member.node] = replace(NodeReport((store,)), **(nodes or {}).get(member.node, {}))
    up = frozenset(reports)
    hosts = {node: Host(f"n-{node}") for node in "abc"}
    health = Health(
        record, replication, hosts, reports, Placement(True, {}, up, up, up), dict.fromkeys(down, "is down")
    )
    return replace(health, **changes)


def codes(health):
    return [each.code for each in health.problems()]


def test_a_healthy_app_needs_no_node():
    health = health_of(stores={"c": {"position": 7}})
    assert (health.loss, health.needed, codes(health)) == (Loss.FAILOVER, set(), [])
    document = replication_document(health)
    assert document["summary"] == "every synced write is on n-a and on n-b or n-c, and failover is automatic"
    copies = [(each["role"], each["state"], each["lag_frames"]) for each in document["copies"]]
    assert copies == [("primary", "serving", None), ("standby", "streaming", 0), ("standby", "streaming", 3)]


@pytest.mark.parametrize(
    ("health", "loss", "why"),
    [
        (health_of((A,)), Loss.WRITES, "n-b has no copy yet"),
        (health_of((A,), group={"joiner": B, "in_sync": True}), Loss.WRITES, "the new copy on n-b is catching up"),
        (health_of(group={"in_sync": False}), Loss.WRITES, "has not confirmed"),
        (health_of(down="c"), Loss.WRITES, "the standby on n-c does not answer"),
        (health_of(reports={}), Loss.WRITES, "does not answer"),
        (health_of(stores={"a": {"damaged": (B.id,)}}), Loss.WRITES, "the standby on n-b is damaged"),
        (health_of(stores={"b": {"is_incomplete": True}}), Loss.WRITES, "the standby on n-b is being copied"),
        (health_of((A, B), nodes={"b": {"cannot_mount": "no FUSE"}}), Loss.WRITES, "n-b cannot mount it (no FUSE)"),
        (health_of(obstacle="notes has a shared folder"), Loss.RECOVERY, "shared folder"),
        (health_of(has_quorum=False), Loss.RECOVERY, "no quorum"),
        (health_of((A, B), down="c", keeps_quorum=False), Loss.RECOVERY, "no quorum without n-a"),
        (health_of((A, B), pair=Pair("a", "b", False)), Loss.RECOVERY, "main node"),
    ],
)
def test_no_failover_is_claimed_without_its_conditions(health, loss, why):
    assert (health.loss, health.needed) == (loss, {"a"})
    assert why in health.why_no_failover()
    assert not replication_document(health)["can_fail_over"]


def test_a_standby_whose_disk_may_have_gone_back_counts_for_nothing():
    health = health_of()
    health = replace(health, hosts={**health.hosts, "b": Host("n-b", memory_index=9)})
    assert health.loss is Loss.WRITES


def test_each_fault_has_its_alert():
    assert codes(health_of((A,))) == codes(health_of(down="c")) == ["volume-standby"]
    assert codes(health_of(stores={"a": {"stalled": (B.id, C.id)}})) == codes(health_of(down="bc")) == ["volume-writes"]
    assert codes(health_of(stores={"a": {"damaged": (C.id,)}})) == ["volume-store"]
    assert codes(health_of((A,), hosts={"a": Host("n-a")})) == codes(health_of(reports={})) == []
    (waiting,) = health_of(down="ac").problems()
    assert (waiting.code, waiting.is_critical, waiting.absent_node) == ("volume-down", True, "n-a")
    assert "`freecloud volumes recover notes`, which first says what would be lost" in waiting.hint


def test_unsuitable_nodes_open_an_alert_only_if_the_manifest_states_replication():
    nowhere = Placement(True, {}, frozenset(), frozenset(), frozenset())
    without_fuse = health_of((A, B), nodes={"b": {"cannot_mount": "no FUSE"}})
    constrained = health_of((A,), placement=replace(nowhere, excluded=dict.fromkeys("bc", "lacks a label")))
    for health in (without_fuse, constrained):
        assert codes(health) == ["volume-standby"]
        assert codes(replace(health, is_required=False)) == []
    (no_room,) = health_of((A,), placement=nowhere, is_required=False).problems()
    assert "has no room" in no_room.summary and "`replicate: false`" in no_room.hint


def test_a_member_that_cannot_catch_up_is_named():
    assert "notes on n-c cannot catch up" in health_of(stores={"a": {"outrun": (C.id,)}}).slow_link()


def test_only_the_nearest_standby_decides_whether_the_link_is_slow():
    def warning(*times):
        return health_of(nodes={"a": {"round_trips_ms": tuple(zip("bc", times, strict=True))}}).slow_link()

    assert warning(90, 20) == ""
    assert "waits 21 ms for its nearest standby, on n-c" in warning(90, 21)


def facts(position, *, changed_s=60, **changes):
    return replace(StoreFacts(True, (1, position), SAVED_MS + changed_s * 1000, ("data.f",)), **changes)


def chosen(health, found, retired=(), node=None):
    choice = choose_store(health, retired, {member.id: each for member, each in found.items()}, node)
    return choice.member, choice.is_lossless


def test_a_recovery_is_lossless_only_from_the_furthest_of_all_standbys():
    health = health_of(down="a")
    assert chosen(health, {B: facts(9), C: facts(10, changed_s=-600)}) == (C, True)
    assert chosen(health, {B: facts(9, end=(2, 9)), C: facts(10)}) == (B, True)
    assert chosen(health, {B: facts(9)}) == (B, False)
    assert chosen(health, {B: facts(9), C: facts(10)}, node="b") == (B, False)
    assert chosen(health, {B: facts(9), C: facts(10, cannot_mount="no FUSE")}) == (B, False)
    assert chosen(health, {B: facts(9), C: facts(10, is_complete=False)}) == (B, False)
    assert chosen(health_of(down="a", group={"in_sync": False}), {B: facts(9), C: facts(10)}) == (C, False)


def test_the_snapshot_serves_if_the_store_is_older_or_lacks_a_volume():
    health = health_of((A,), down="a", group={"joiner": B, "is_behind": True})
    assert chosen(health, {B: facts(9)}) == (B, False)
    for found in (facts(9, changed_s=-60), facts(9, folders=("data.e",)), facts(9, problem="it is damaged")):
        assert chosen(health, {B: found}) == (None, False)
    plain = replace(health.record, volumes=(*health.record.volumes, Volume("media", "m")))
    assert chosen(replace(health, record=plain), {B: facts(9)}) == (B, False)


def test_a_store_that_has_just_left_serves_but_not_one_that_a_recovery_gave_up():
    health = health_of((A,), down="a")
    for keep, expected in ((Keep.UNTIL_IN_SYNC, B.id), (Keep.ALWAYS, None), (Keep.NO, None)):
        member, _ = chosen(health, {B: facts(9)}, [RetiredStore("notes", "g" * 16, Retired(B.id, "b", keep))])
        assert (member and member.id) == expected
