"""Scheduling decisions are typed fields. Assignments from before feature level 30 have them as sentences."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.ledger_entries import Assign
from gossip.record import ReplicaHealth, ReplicaReport, ReplicaStage
from scheduler.agent.diagnosis import Cause
from scheduler.agent.start_record import StartRecord
from scheduler.planning import legacy_text
from scheduler.planning.model import FETCHING, FETCHING_IMAGE, INSTALLING, WAITING_FOR_VOLUMES, is_preparing
from scheduler.planning.rollout import start_failure
from tests.unit.scheduler.cluster import Cluster, member
from tests.unit.scheduler.test_rebalancing import WEB, Moving
from tests.unit.scheduler.test_shared_volumes import Mesh, borrower, owner


class Reworded(Cluster):
    """A mesh whose assignments have reasons that no version knows."""

    def say(self, entry, *proposer):
        return super().say(replace(entry, reason="reworded") if isinstance(entry, Assign) else entry, *proposer)


def test_a_lease_does_not_depend_on_the_reason():
    class Sharing(Reworded, Mesh):
        pass

    mesh = Sharing(owner("path: /data, failover: 30s"), borrower())
    assert [each.reason for each in mesh.of("web")] == ["reworded"]
    assert mesh.leases("web") == [True]


def test_a_move_does_not_depend_on_the_reason():
    class Spreading(Reworded, Moving):
        pass

    cluster = Spreading()
    cluster.join(member(1))
    cluster.deploy(WEB)
    cluster.settle()
    cluster.join(member(2))
    assert cluster.facts.assignments[cluster.until_a_move_starts()].moved_from == "web-3"
    cluster.run(60)
    assert cluster.stops() == ["moved to web-4 on n2 to spread the replicas"]


def test_the_decisions_of_an_older_assignment_are_read_from_its_reason():
    reason = "replaces web-3 on n1: it has room; it has a lease, because the volumes that it mounts fail over"
    assert (legacy_text.moved_from(reason), legacy_text.has_lease(reason)) == ("web-3", True)
    assert (legacy_text.moved_from("it has room"), legacy_text.has_lease("it has room")) == ("", False)


def reports_of_a_failing_start():
    starts = StartRecord(fails_fast=True)
    for step in (FETCHING, FETCHING_IMAGE, INSTALLING, WAITING_FOR_VOLUMES, "started"):
        yield starts, ReplicaHealth.STARTING, starts.starting(step)
    starts.failed(Cause("it crashed", crash=True), at_start=True)
    yield starts, ReplicaHealth.BACKING_OFF, starts.waiting(1)
    yield starts, ReplicaHealth.STARTING, starts.starting(FETCHING)
    starts.failed(Cause("no such program", certain=True), at_start=True)
    yield starts, ReplicaHealth.BACKING_OFF, starts.waiting(2)
    yield starts, ReplicaHealth.STARTING, starts.starting(INSTALLING)
    yield starts, ReplicaHealth.FAILED, starts.given_up()


def test_a_failing_start_reports_its_stages():
    stages = [starts.stage(health, text).name for starts, health, text in reports_of_a_failing_start()]
    assert stages == [*["PREPARING"] * 3, "WAITING_FOR_VOLUMES", *["NONE"] * 3, *["CANNOT_START"] * 3]


@pytest.mark.parametrize("stage", ReplicaStage)
def test_a_stage_counts_when_a_full_gossip_record_has_no_details(stage):
    class Full(Cluster):
        def record(self, node):
            record = super().record(node)
            return replace(record, replicas=tuple(replace(each, stage=stage) for each in record.replicas))

    cluster = Full()
    cluster.join(member(1))
    cluster.deploy(WEB)
    cluster.act()
    view, assignment = cluster.view(), cluster.of("web")[0]
    report: ReplicaReport = view.report(assignment)
    assert bool(start_failure(view, assignment)) == (stage is ReplicaStage.CANNOT_START)
    assert is_preparing(report) == (stage in (ReplicaStage.PREPARING, ReplicaStage.WAITING_FOR_VOLUMES))
