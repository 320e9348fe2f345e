"""Idle apps do not fill a node: CPU is a weight, and only the sizes that the owner stated are reserved."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from consensus.ledger.records import Assignment, Release, ReleaseState
from mesh.errors import ManifestError
from scheduler.agent.assignments import has_soft_disk_limit
from scheduler.agent.replica_plan import plan_of
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.manifest import MIB, MemoryUse, Resources, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from tests.unit.scheduler.cluster import GIB, Cluster, Machine, member, stored_at_level_29

APP, BOX = "name: web\ncommand: serve\n", "name: web\nimage: nginx\n"
DETECTED = APP + "resources: {cpu: 0.25, memory: 512Mi, disk: 2Gi}\n# detected in project abc\n"


def small_node(**changes):
    cluster = Cluster()
    cluster.join(member(1), replace(Machine(cpus=2, memory_bytes=2 * GIB, disk_bytes=4 * GIB), **changes))
    return cluster


def deploy(cluster, text, name="web", used_mib=0):
    cluster.deploy(replace(draft_deploy(AppYaml(text), None).manifest, name=name))
    cluster.settle()
    cluster.memory_mib[name] = used_mib
    return cluster.state(name) is ReleaseState.STABLE


def stored(text, level=30):
    manifest = draft_deploy(AppYaml(text), None).manifest
    if level == 29:
        manifest = stored_at_level_29(manifest)
    return Release("web", 1, "", 0, encode_manifest(manifest), text, 0, ())


def test_thirty_idle_apps_run_on_a_small_node_and_each_can_be_updated():
    cluster, texts = small_node(), [DETECTED] * 20 + [BOX] * 10
    record = cluster.record
    cluster.record = lambda node: replace(record(node), architecture="amd64")
    for _ in ("deploy", "update"):
        assert all(deploy(cluster, text, f"app{number}", used_mib=40) for number, text in enumerate(texts))
    assert [(each.release, each.replaces) for each in cluster.facts.assignments.values()] == [(2, "")] * 30


def test_only_a_replica_that_is_larger_than_the_node_is_refused_for_its_cpu():
    cluster = small_node()
    assert deploy(cluster, APP + "replicas: 5\nresources: {cpu: 2}")
    assert not deploy(cluster, APP + "resources: {cpu: 2.5}", "large")
    assert cluster.facts.apps["large"].reason.endswith("n1 has 2 CPUs, but the app needs 2.5")


def test_cpu_weights_spread_replicas_after_they_exceed_the_cpus():
    cluster = Cluster()
    large, small = cluster.join(member(1), Machine(cpus=8)), cluster.join(member(2), Machine(cpus=2))
    assert deploy(cluster, APP + "replicas: 30\nspread: none\nresources: {cpu: 1}")
    placed = Counter(each.node for each in cluster.of("web"))
    assert placed[large] > 1.5 * placed[small] > 0


def test_measured_memory_is_reserved_and_the_daemon_keeps_its_share():
    cluster = small_node()
    assert deploy(cluster, APP + "resources: {memory: 4Gi, memory_reserved: auto}", used_mib=1792)
    assert not deploy(cluster, APP, "other")
    assert "has 51Mi of memory free, but the app needs 64Mi (web holds 1792Mi)" in cluster.plan().reasons[0].text
    cluster.memory_mib["web"] = 640
    cluster.settle()
    assert cluster.state("other") is ReleaseState.STABLE


@pytest.mark.parametrize("resources", ["memory: 1536Mi", "memory: 2Gi, memory_reserved: 1536Mi", "disk: 3Gi"])
def test_a_stated_size_is_reserved_however_little_is_used(resources):
    cluster = small_node()
    assert deploy(cluster, APP + f"resources: {{{resources}}}", used_mib=16)
    assert not deploy(cluster, APP + f"resources: {{{resources}}}", "other")


@pytest.mark.parametrize(
    ("text", "use"),
    [
        (APP, MemoryUse.UNLIMITED),
        (DETECTED, MemoryUse.UNLIMITED),
        (APP + "resources: {memory: 128Mi}", MemoryUse.STATED),
        (APP + "resources: {memory: 1Gi, memory_reserved: auto}", MemoryUse.LIMITED),
        (BOX, MemoryUse.UNLIMITED),
        (BOX + "resources: {memory_reserved: 2Gi}", MemoryUse.UNLIMITED),
        (BOX + "resources: {memory: 1Gi}", MemoryUse.STATED),
    ],
)
def test_the_meaning_of_memory_is_stored(text, use):
    assert decode_manifest(stored(text).manifest).resources.memory_use is use


@pytest.mark.parametrize(
    ("text", "level", "mib"), [(BOX, 29, 0), (BOX + "resources: {memory: 1Gi}", 29, 1024), (DETECTED, 30, 0)]
)
def test_only_stated_memory_protects_an_app_on_a_machine_that_runs_short(text, level, mib):
    assignment = Assignment("web-1", "web", 1, member(1).node_id, 1, 0, "")
    assert plan_of(assignment, stored(text, level)).guaranteed_memory_bytes == mib * MIB


def test_a_limit_that_an_older_release_did_not_state_is_lifted():
    assert not Resources(memory_use=MemoryUse.LIMITED).has_memory_limit
    assert parse(APP + "resources: {memory: 1Gi, memory_reserved: auto}").resources.has_memory_limit


@pytest.mark.parametrize(
    ("text", "mib"), [(APP, 128), (DETECTED, 512), (APP + "resources: {memory_reserved: 1Gi}", 1024)]
)
def test_an_untrusted_node_limits_memory_and_disk_that_the_owner_did_not_state(text, mib):
    plan = plan_of(Assignment("web-1", "web", 1, member(1).node_id, 1, 0, ""), stored(text))
    assert (plan.memory_limit_bytes, has_soft_disk_limit(None, plan)) == (mib * MIB, False)


def test_a_cron_job_does_not_need_the_memory_of_its_apps_replica():
    cluster = small_node()
    jobs = "cron: [{name: tidy, schedule: '* * * * *', command: tidy}]\n"
    assert deploy(cluster, APP + jobs + "resources: {memory: 2Gi, memory_reserved: auto}", used_mib=1024)
    cluster.wall_ms += 60_000
    cluster.settle()
    assert [run.job for run in cluster.view().active_runs()] == ["tidy"]


def test_setting_the_memory_of_a_detected_app_states_it_until_it_is_unset():
    change = draft_change(stored(DETECTED), {"resources.memory": "1Gi"}, ())
    assert change.manifest.resources.memory_use is MemoryUse.STATED
    base = replace(stored(DETECTED), manifest=encode_manifest(change.manifest))
    assert draft_deploy(AppYaml(DETECTED), base).manifest.resources.memory_use is MemoryUse.STATED
    assert draft_change(base, {}, ["resources.memory"]).manifest.resources.memory_use is MemoryUse.UNLIMITED


def test_another_setting_leaves_the_limit_of_an_older_release():
    changed = draft_change(stored(BOX, level=29), {"env.MODE": "live"}, ()).manifest
    assert (changed.resources.memory_use, changed.memory_limit_bytes) == (MemoryUse.STATED, 1024 * MIB)


@pytest.mark.parametrize("value", ["auto", "64Mi"])
def test_a_reservation_is_listed_as_it_is_set(value):
    assert settings_of(parse(APP + f"resources: {{memory_reserved: {value}}}"))["resources.memory_reserved"] == value


@pytest.mark.parametrize(("value", "what"), [("1Gi", "more than the memory limit"), ("some", "invalid size")])
def test_a_wrong_reservation_is_refused(value, what):
    with pytest.raises(ManifestError, match=what):
        parse(APP + f"resources: {{memory: 256Mi, memory_reserved: {value}}}")
