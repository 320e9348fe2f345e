"""`url_variable`: which manifests may have it, what a replica gets, and which replicas a node restarts for it."""

from __future__ import annotations

import pytest

from consensus.ledger.features.domains import AddDomain, for_domains
from consensus.ledger.features.runs import RestartApp, SwitchApp, for_runs
from consensus.ledger.ledger_entries import Assign, RaiseFeatureLevel
from consensus.ledger.records import ReleaseState
from daemon.apps.domains.ownership import custom_domains
from daemon.deploys.url_restarts import CERTIFICATE_S, SETTLE_S, TURN_S, restart_delay, restartable
from mesh.errors import ManifestError
from mesh.names import NodeId
from scheduler.agent import container_launch
from scheduler.agent.assignments import LedgerAssignments
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.apps.domains.test_ownership import Mesh
from tests.unit.consensus.test_ledger_state import code

KEY, URL = "url_variable: PUBLIC_URL", "https://wiki.example.com"


def running(lines=KEY):
    mesh = Mesh()
    mesh.say(RaiseFeatureLevel(30))
    mesh.deploy("wiki", lines)
    mesh.say(Assign("wiki", 1, mesh.founder.node_id, "a test", 1))
    mesh.end_rollout("wiki")
    source = LedgerAssignments(mesh.founder.node_id, mesh, lambda app: URL)
    return mesh, source.plan_for(mesh.state.assignments["wiki-1"])


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ("command: run\nurl_variable: true", "must be the name of a variable"),
        ("command: run\nurl_variable: [A, B]", "must be the name of a variable"),
        ("command: run\nurl_variable: A=B", "invalid variable name"),
        ("command: run\nurl_variable: PORT", "reserved"),
        (f"command: run\nkind: worker\n{KEY}", "does not apply to a worker"),
        (f"command: run\nkind: service\n{KEY}", "does not apply to a service"),
        (f"runtime: static\n{KEY}", "a static site"),
        (f"command: run\nuntrusted: true\n{KEY}", "untrusted or hosted nodes"),
        (f"command: run\nuntrusted: hosted\n{KEY}", "untrusted or hosted nodes"),
    ],
)
def test_the_key_is_refused_where_it_cannot_work(lines, error):
    with pytest.raises(ManifestError, match=error):
        parse(f"name: wiki\n{lines}")


def test_the_key_is_stored():
    manifest = parse(f"name: wiki\ncommand: run\n{KEY}")
    assert decode_manifest(encode_manifest(manifest)).url_variable == "PUBLIC_URL"


def test_a_run_gets_the_url_unless_env_has_a_value_and_a_build_never_does():
    _, plan = running()
    assert (plan.variables, plan.environment) == ({"PUBLIC_URL": URL}, ())
    assert running(f"{KEY}\nenv: {{PUBLIC_URL: own}}")[1].variables == {"PUBLIC_URL": "own"}


def test_the_url_overrides_a_containers_image_and_yields_to_a_secret():
    _, plan = running(f"{KEY}\nimage: wiki:1")
    of_image = (("PUBLIC_URL", "http://localhost"),)
    assert container_launch.environment_of(plan, {}, of_image, {})["PUBLIC_URL"] == URL
    assert container_launch.environment_of(plan, {}, of_image, {"PUBLIC_URL": "own"})["PUBLIC_URL"] == "own"


@pytest.mark.parametrize("entry", [RestartApp("wiki"), SwitchApp("wiki", stop=True)])
def test_a_replica_that_is_already_leaving_causes_no_restart(entry):
    mesh, plan = running()
    assert restartable(mesh.state, [plan]) == [plan]
    assert code(mesh.say(for_runs(entry))) == "done"
    assert restartable(mesh.state, [plan]) == []


def test_a_restart_waits_for_a_rollout_and_leaves_a_failed_release_alone():
    mesh, plan = running()
    mesh.deploy("wiki", KEY)
    assert restartable(mesh.state, [plan]) == []
    mesh.end_rollout("wiki", ReleaseState.FAILED)
    assert restartable(mesh.state, [plan]) == []
    mesh.end_rollout("wiki", back_to=1)
    assert restartable(mesh.state, [plan]) == [plan]


def test_the_nodes_of_an_app_take_turns_and_wait_for_a_certificate():
    mesh, _ = running()
    first, later = mesh.founder.node_id, NodeId(mesh.founder.node_id + "z")
    assert restart_delay(mesh.state, "wiki", first, awaits_certificate=False) == SETTLE_S
    assert restart_delay(mesh.state, "wiki", later, awaits_certificate=True) == CERTIFICATE_S + TURN_S


def test_the_oldest_domain_stays_first_when_a_node_loads_a_snapshot():
    mesh, _ = running()
    names = ["z.example.com", "a.example.com"]
    for name in names:
        mesh.say(for_domains(AddDomain(name, "wiki", by_command=True)))
    mesh.state.domains.restore(mesh.state.domains.snapshot())
    assert list(custom_domains(mesh.state)) == names
