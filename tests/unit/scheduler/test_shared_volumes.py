"""Apps that mount another app's volumes, on the real ledger and planner with imitated nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.volume_records import (
    PART,
    VOLUMES,
    AddVolume,
    AdvanceOperation,
    OperationKind,
    Ownership,
    Phase,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    for_volumes,
)
from consensus.ledger.features.volumes import SHARING_LEVEL, VolumesState
from consensus.ledger.ledger_entries import Done, ForPart, RemoveApp
from consensus.ledger.ledger_facts import Context
from daemon.api.volumes.views import volume_documents
from daemon.apps.volumes import requests
from daemon.apps.volumes.mounts import check_sharing, require_mounts
from daemon.apps.volumes.warnings import release_notices
from mesh.errors import FreecloudError, ManifestError
from scheduler.agent.replica_plan import plan_of
from scheduler.planning.model import WAITING_FOR_VOLUMES
from scheduler.service import parse_manifest
from tests.unit.scheduler.cluster import Cluster, Machine, assigns, member, unassigns

ONE, TWO, THREE = (member(number).node_id for number in (1, 2, 3))
POSTGRES = Ownership(999, 999, 0o700)


def owner(volume="path: /data", more=""):
    return parse_manifest(f"name: php\nimage: php\nvolumes: {{data: {{{volume}}}}}\n{more}")


def borrower(more="", mount="php/data:ro"):
    return parse_manifest(f"name: web\nimage: nginx\nmounts: {{/srv: '{mount}'}}\n{more}")


class Mesh(Cluster):
    """Three nodes that run containers, except for those in `lacking`."""

    def __init__(self, *manifests):
        super().__init__()
        facts = self.facts

        class Upgraded:
            founded = type("Founded", (), {"feature_level": SHARING_LEVEL})

            def __getattr__(self, name):
                return getattr(facts, name)

        self.volumes, self.lacking = VolumesState(Upgraded), set()
        for number in (1, 2, 3):
            self.join(replace(member(number), feature_level=SHARING_LEVEL))
        if manifests:
            self.change(AddVolume("php", "data", "a" * 16))
        for manifest in manifests:
            self.deploy(manifest)
        self.settle()

    def record(self, node):
        why = "it has no runc" if node in self.lacking else ""
        return replace(super().record(node), architecture="amd64", why_no_containers=why)

    def view(self):
        volumes = dict(self.volumes.apps)
        return replace(super().view(), volumes=volumes, volume_outcomes=self.volumes.outcomes)

    def say(self, entry, proposer=ONE):
        if isinstance(entry, ForPart) and entry.part == PART:
            return isinstance(self.volumes.run(entry.payload, Context(1, 1, self.wall_ms, proposer)), Done)
        return super().say(entry, proposer)

    def change(self, change, node=ONE):
        assert self.say(for_volumes(change), node)

    @property
    def stored(self):
        return self.volumes.apps["php"]

    def snapshot(self, step=(), ownership=POSTGRES):
        parts = (SnapshotPart("data", "1" * 64, 5, ownership),)
        self.change(RecordSnapshot("php", self.stored.repository, self.stored.epoch, Reason.MOVE, parts, 0, *step))

    def advance(self):
        operation = self.stored.operation
        if operation.phase in (Phase.SAVING, Phase.STOPPING):
            self.snapshot((operation.id, operation.phase))
        else:
            self.change(AdvanceOperation("php", operation.id, operation.phase), operation.target)

    def places(self):
        return sorted((each.app, each.node) for each in self.facts.assignments.values())

    def leases(self, app):
        return [plan_of(each, self.facts.releases[app, each.release]).exclusive for each in self.of(app)]


def refusal(call, *arguments):
    with pytest.raises(FreecloudError) as caught:
        call(*arguments)
    return f"{caught.value.stable_code}: {caught.value.what}: {caught.value.why}"


def test_a_borrower_has_one_replica_beside_the_volume_which_stops_when_its_successor_waits():
    mesh = Mesh(owner(), replace(borrower(), replicas=3))
    assert mesh.places() == [("php", ONE), ("web", ONE)]
    mesh.deploy(borrower())
    assert [entry.node for entry in assigns(mesh.act())] == [ONE]
    assert not mesh.act().entries
    mesh.details["web-2"] = WAITING_FOR_VOLUMES
    assert [entry.replica_id for entry in unassigns(mesh.act())] == ["web-1"]


def test_a_borrower_and_its_release_command_need_no_owner():
    mesh = Mesh(borrower("release_command: migrate"))
    assert [run.node for run in mesh.runs.of("web").runs] == [ONE]
    assert Mesh(borrower(), owner(more="replicas: 0")).places() == [("web", ONE)]


def test_the_first_node_suits_all_apps_that_will_share_the_volume():
    for node in (ONE, TWO, THREE):
        mesh = Mesh()
        mesh.label(node, {"disk": "ssd"})
        mesh.deploy(owner())
        mesh.deploy(borrower("constraints: {disk: ssd}"))
        mesh.settle()
        assert mesh.places() == [("php", node), ("web", node)]


def test_a_drain_takes_both_apps_to_a_node_with_room_for_both():
    mesh = Mesh(owner(more="resources: {cpu: 3, memory: 2Gi}"), borrower("resources: {cpu: 3, memory: 2Gi}"))
    mesh.machines[TWO] = Machine(memory_bytes=3 << 30)
    text = refusal(requests.plan_move, mesh.view(), "php", TWO)
    assert "has 3Gi of memory free, but the app needs 4Gi (the volumes move with web)" in text
    mesh.drain(ONE)
    mesh.settle()
    assert mesh.places() == sorted((app, node) for app in ("php", "web") for node in (ONE, THREE))
    while mesh.stored.operation is not None:
        mesh.advance()
    mesh.settle()
    assert mesh.places() == [("php", THREE), ("web", THREE)]


def test_the_files_of_a_removed_container_move_only_to_a_node_that_runs_containers():
    mesh = Mesh(owner())
    mesh.snapshot()
    mesh.say(RemoveApp("php"))
    mesh.lacking = {TWO}
    assert "n2 cannot run containers" in refusal(requests.plan_move, mesh.view(), "php", TWO)
    assert requests.plan_move(mesh.view(), "php", None).operation.target == THREE


def test_a_deploy_says_that_the_volumes_node_cannot_run_its_container():
    mesh = Mesh(owner())
    assert release_notices(mesh.view(), borrower()) == []
    mesh.lacking = {ONE}
    (notice,) = release_notices(mesh.view(), borrower())
    assert "on n1, which cannot run containers" in notice and "`freecloud volumes move php NODE`" in notice


def test_a_borrower_gets_a_lease_while_the_owner_has_failover():
    mesh = Mesh(owner(), borrower())
    assert mesh.leases("web") == [False]
    mesh.deploy(owner("path: /data, failover: 30s"))
    mesh.settle()
    assert mesh.leases("web") == [True]
    mesh.deploy(owner())
    mesh.settle()
    assert mesh.leases("web") == [False]


@pytest.mark.parametrize("has_lease", [True, False])
def test_volumes_fail_over_only_if_the_borrower_has_stopped_too(has_lease):
    mesh = Mesh(owner("path: none, failover: 30s", "replicas: 0"), borrower())
    mesh.snapshot()
    if not has_lease:  # as if the node had gone down just after the owner's deploy
        (old,) = mesh.of("web")
        mesh.facts.assignments[old.replica_id] = replace(old, has_lease=False, reason="it has the app's volumes")
    mesh.out(ONE)
    mesh.act()
    assert mesh.stored.operation is None
    mesh.now += 31
    plan = mesh.act()
    if not has_lease:
        assert mesh.stored.operation is None
        assert any("without `failover` may still be running" in each.text for each in plan.reasons)
        return
    assert mesh.stored.operation.kind is OperationKind.RECOVER
    mesh.advance()
    mesh.settle()
    assert (mesh.places(), mesh.leases("web")) == ([("web", mesh.stored.node)], [True])


def test_a_mounted_volume_is_in_use_even_without_its_app():
    mesh = Mesh(owner(), borrower())
    mesh.say(RemoveApp("php"))
    mesh.settle()
    assert [(each["state"], each["mounted_by"]) for each in volume_documents(mesh.view(), "php")] == [
        ("in-use", ["web"])
    ]
    assert refusal(requests.plan_removal, mesh.view(), "php", None).endswith("web mounts it")
    assert "it mounts those of php" in refusal(requests.plan_move, mesh.view(), "web", None)
    mesh.say(RemoveApp("web"))
    mesh.settle()
    assert requests.plan_removal(mesh.view(), "php", None).names == ("data",)


def test_only_containers_of_one_project_share_a_volume_that_is_known():
    view = Mesh(owner(more="project: blog"), borrower("project: blog")).view()
    check_sharing(view, borrower("project: blog"))
    require_mounts(view, borrower())
    assert "php belongs to the project blog, and web to no project" in refusal(check_sharing, view, borrower())
    assert "web could no longer mount" in refusal(check_sharing, view, owner(more="project: shop"))
    assert "php is not a container" in refusal(check_sharing, view, parse_manifest("name: php\ncommand: x"))
    assert "php/dta: php has no such volume" in refusal(require_mounts, view, borrower(mount="php/dta"))
    assert "there is no app pph" in refusal(require_mounts, view, borrower(mount="pph/data"))


def test_a_container_has_many_volumes_but_no_single_file():
    many = ", ".join(f"v{number}: /v{number}" for number in range(32))
    assert len(parse_manifest(f"name: php\nimage: php\nvolumes: {{{many}}}").volumes) == 32
    with pytest.raises(ManifestError, match="cannot be a `file`"):
        owner("file: /data/app.db")


@pytest.mark.parametrize("ownership", [None, POSTGRES])
def test_a_snapshot_is_stored_with_its_owners(ownership):
    mesh = Mesh(owner())
    mesh.snapshot(ownership=ownership)
    entry = RecordSnapshot("php", "r", 1, Reason.MANUAL, mesh.stored.snapshots[0].parts)
    payload, state = for_volumes(entry).payload, mesh.volumes.snapshot(0)
    assert (VOLUMES.decode(payload), VOLUMES.decode(state).apps) == (entry, (mesh.stored,))


@pytest.mark.parametrize("text", ["command: serve\nvolumes: {data: data}", "image: redis"])
def test_apps_with_volumes_and_containers_do_not_gather_on_the_node_that_received_them(text):
    mesh = Mesh()
    mesh.machines[ONE].bundles = ("b" * 16,)
    for number in range(6):
        mesh.deploy(parse_manifest(f"name: app{number}\n{text}"))
        mesh.settle()
    assert sorted(node for _, node in mesh.places()) == sorted((ONE, TWO, THREE) * 2)
