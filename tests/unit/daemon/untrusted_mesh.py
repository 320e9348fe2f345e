"""A ledger state with one trusted, one untrusted and one hosted member, and reports from the latter two."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Assignment, HostedNode, Release, ReleaseState, SecretRecord
from daemon.edge.untrusted.orders import OrdersVersion
from daemon.edge.untrusted.reports import Presence, Report
from daemon.version import FEATURE_LEVEL
from gossip.record import ReplicaHealth, ReplicaReport
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, encode_manifest
from tests.unit.consensus.test_ledger_state import Script
from tests.unit.scheduler.cluster import member

TRUSTED, PLAIN, HOSTED = (member(number).node_id for number in (1, 2, 3))

REPORT = Report(b"1", Presence.RUNNING, OrdersVersion(), "0.1.0", 1.0, 1 << 30, 1 << 30, 0, True, "uid", (), ())


def three_members() -> LedgerState:
    state = Script().state
    facts = state._facts
    facts.mesh = replace(facts.founded, feature_level=FEATURE_LEVEL)
    for number in (1, 2, 3):
        one = replace(member(number, trusted=number == 1), feature_level=FEATURE_LEVEL)
        facts.members[one.node_id] = one
    state.hosted_part._nodes[HOSTED] = HostedNode("manual", "", "https://box.example", sleeps=False, diskless=True)
    return state


def assign(state: LedgerState, manifest: Manifest, node: NodeId) -> Assignment:
    """Add a release with one replica on a node, whether or not the planner would."""
    facts, name = state._facts, manifest.name
    number = 1 + sum(app == name for app, _ in facts.releases)
    facts.releases[name, number] = Release(name, number, f"{name}-source", 1, encode_manifest(manifest), "", 0, ())
    facts.apps[name] = App(name, number, 0, 1, ReleaseState.STABLE, "", 0, number + 1)
    state.applied += 1
    state.change_count += 1
    made = facts.assignments[f"{name}-{number}"] = Assignment(
        f"{name}-{number}", name, number, node, state.applied, 0, ""
    )
    return made


def set_secrets(state: LedgerState, *names: str) -> None:
    state._facts.secrets.update({name: SecretRecord(name, 1, b"", 0) for name in names})


def decrypt(name: str) -> bytes:
    return f"value of {name}".encode()


def claim(assignment: Assignment, **changes: Any) -> ReplicaReport:
    healthy = ReplicaHealth.HEALTHY
    report = ReplicaReport(
        assignment.replica_id, assignment.app, assignment.release, assignment.index, healthy, 80, 0, ""
    )
    return replace(report, **changes)
