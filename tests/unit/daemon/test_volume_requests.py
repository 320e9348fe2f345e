"""Requests about volumes, their warnings, alerts and events, on the real ledger with imitated nodes."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.features.volume_records import (
    VOLUMES,
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    Phase,
    Reason,
    RecordSnapshot,
    ReportVolumes,
    SnapshotPart,
)
from consensus.ledger.features.volumes import LEVEL, VolumesState
from consensus.ledger.ledger_entries import Done, RemoveApp
from consensus.ledger.ledger_facts import Context
from consensus.ledger.records import MemberStatus
from daemon.api.volumes.views import volume_documents
from daemon.apps.volumes import requests
from daemon.apps.volumes.warnings import release_notices, volume_warnings
from daemon.deploys.steps import snapshots
from daemon.monitoring.alerts.findings import Observation
from daemon.monitoring.alerts.volume_rules import check_volumes
from daemon.monitoring.events.volume_events import volume_event
from gossip.members import MemberState
from mesh.errors import FailedError, FreecloudError
from scheduler.manifest.found_volumes import inherit_volumes
from scheduler.service import parse_manifest
from tests.unit.scheduler.cluster import Cluster, Machine, member

ONE, TWO, THREE = (member(number).node_id for number in (1, 2, 3))


def manifest(volumes="{data: {path: data, size: 10Mi}}", more=""):
    return parse_manifest(f"name: notes\nsource: .\ncommand: x\nvolumes: {volumes}\n{more}")


class Mesh(Cluster):
    """Three nodes, and the app `notes` with its volume `data` on n1."""

    def __init__(self):
        super().__init__()
        facts = self.facts

        class Upgraded:
            founded = type("Founded", (), {"feature_level": LEVEL})

            def __getattr__(self, name):
                return getattr(facts, name)

        self.volumes, self.events = VolumesState(Upgraded), []
        self.join(replace(member(1), feature_level=LEVEL))
        self.deploy(manifest())
        self.settle()
        self.change(AddVolume("notes", "data", "a" * 16))
        for number in (2, 3):
            self.join(replace(member(number), feature_level=LEVEL))

    def view(self):
        volumes = self.volumes
        return replace(super().view(), volumes=dict(volumes.apps), volume_outcomes=volumes.outcomes)

    def change(self, change, node=ONE):
        before = dict(self.volumes.apps)
        result = self.volumes.run(VOLUMES.encode(change), Context(1, 1, self.wall_ms, node))
        assert isinstance(result, Done), result
        self.events.append(volume_event(before, self.volumes, self.view().name_of))

    def snapshot(self, *names, reason=Reason.MANUAL):
        record = self.volumes.apps["notes"]
        parts = tuple(SnapshotPart(name, f"{record.next_snapshot:064x}", 5) for name in names or ["data"])
        self.change(RecordSnapshot("notes", record.repository, record.epoch, reason, parts))

    def warnings(self):
        return {each.code: str(each) for each in volume_warnings(self.view())}

    def states(self):
        return {each["name"]: (each["state"], each["detail"]) for each in volume_documents(self.view(), "notes")}

    def plan_import(self, app, name, **more):
        return requests.plan_import(self.view(), app, name, **{"create": False, "prefer": None, "size_bytes": 0} | more)


@pytest.fixture
def mesh():
    return Mesh()


def refusal(call, *arguments, **more):
    with pytest.raises(FreecloudError) as caught:
        call(*arguments, **more)
    return f"{caught.value.stable_code}: {caught.value.what}: {caught.value.why}: {caught.value.hint}"


def test_a_move_needs_a_live_source_and_a_target_that_can_take_the_volumes(mesh):
    assert requests.plan_move(mesh.view(), "notes", THREE).operation.target == THREE
    assert "they are on n1 already" in refusal(requests.plan_move, mesh.view(), "notes", ONE)
    assert refusal(requests.plan_move, mesh.view(), "nots", None).startswith("not-found")
    mesh.machines[THREE] = Machine(takes_apps=False)
    assert "n3 does not run apps" in refusal(requests.plan_move, mesh.view(), "notes", THREE)
    mesh.down(ONE)
    assert "volumes recover notes" in refusal(requests.plan_move, mesh.view(), "notes", None)


def test_a_second_operation_is_refused_and_the_first_shows_in_the_list(mesh):
    mesh.change(requests.plan_move(mesh.view(), "notes", TWO))
    assert mesh.states() == {"data": ("moving", "to n2")}
    assert refusal(requests.plan_move, mesh.view(), "notes", THREE).startswith("volume.busy")
    assert refusal(mesh.plan_import, "notes", None).startswith("volume.busy")


@pytest.mark.parametrize("state", [MemberState.ALIVE, MemberState.SUSPECT, MemberState.AWAY, MemberState.UNKNOWN])
def test_a_recovery_needs_force_unless_the_node_is_known_to_be_gone(mesh, state):
    mesh.machines[ONE].state = state
    assert "volumes move notes" in refusal(requests.plan_recovery, mesh.view(), "notes", None, force=False)
    assert requests.plan_recovery(mesh.view(), "notes", TWO, force=True).operation.target == TWO
    mesh.down(ONE)
    assert requests.plan_recovery(mesh.view(), "notes", None, force=False).operation.target in (TWO, THREE)


def test_a_restore_takes_all_volumes_of_the_snapshot_or_the_named_one(mesh):
    mesh.snapshot()
    mesh.change(AddVolume("notes", "media", "b" * 16))
    mesh.snapshot("data", "media")
    assert requests.plan_restore(mesh.view(), "notes", None, 2).operation.names == ("data", "media")
    assert requests.plan_restore(mesh.view(), "notes", "media", 2).operation.names == ("media",)
    assert "not found in snapshot 1" in refusal(requests.plan_restore, mesh.view(), "notes", "media", 1)
    assert "snapshot 9 of notes not found" in refusal(requests.plan_restore, mesh.view(), "notes", None, 9)


def test_an_import_creates_a_volume_only_on_request(mesh):
    assert mesh.plan_import("notes", None).operation.names == ("data",)
    assert "there is no app nots: to create it, add --create" in refusal(mesh.plan_import, "nots", "data")
    assert "does not name it" in refusal(mesh.plan_import, "notes", "dta")
    assert mesh.plan_import("notes", "more", create=True, prefer=TWO).operation.target == ONE
    for app, name in (("../x", "data"), ("wiki", ".."), ("wiki", ""), ("Wiki", "data"), ("wiki", "data\n")):
        assert refusal(mesh.plan_import, app, name, create=True).startswith("usage: invalid volume name")


def test_an_import_before_the_app_exists_prefers_a_node_with_few_volumes(mesh):
    first = mesh.plan_import("wiki", "data", create=True)
    assert (first.epoch, first.operation.target) == (0, TWO)
    assert mesh.plan_import("wiki", "data", create=True, prefer=ONE).operation.target == ONE
    mesh.down(TWO)
    assert mesh.plan_import("wiki", "data", create=True, prefer=TWO).operation.target == THREE
    assert refusal(mesh.plan_import, "wiki", "data", create=True, size_bytes=1 << 40).startswith("volume.no-node")


def test_a_volume_can_be_deleted_only_when_nothing_uses_it(mesh):
    assert "the app uses it" in refusal(requests.plan_removal, mesh.view(), "notes", None)
    mesh.deploy(manifest("{}"))
    assert refusal(requests.plan_removal, mesh.view(), "notes", None).startswith("volume.in-use")
    mesh.settle()
    assert requests.plan_removal(mesh.view(), "notes", None).names == ("data",)
    assert mesh.states() == {"data": ("unused", "the app does not name it")}
    mesh.change(AddVolume("notes", "media", "b" * 16))
    assert "name one of notes/data, notes/media" in refusal(requests.plan_removal, mesh.view(), "notes", None)
    assert refusal(requests.plan_removal, mesh.view(), "notes", "").startswith("not-found")


def test_a_removed_apps_volume_is_in_use_until_its_replica_is_unassigned(mesh):
    assert mesh.say(RemoveApp("notes"))
    assert "has not ended yet" in refusal(requests.plan_removal, mesh.view(), "notes", None)
    mesh.settle()
    assert requests.plan_removal(mesh.view(), "notes", None).names == ("data",)


def test_a_lost_node_gives_a_warning_with_the_age_of_the_last_snapshot(mesh):
    assert mesh.warnings() == {}
    mesh.down(ONE)
    assert "notes/data has no snapshot" in mesh.warnings()["volume-down"]
    mesh.snapshot()
    mesh.wall_ms += 600_000
    assert "which is down; the last snapshot of notes/data is 10m old" in mesh.warnings()["volume-down"]
    assert mesh.states() == {"data": ("node-down", "n1 is down")}
    mesh.facts.members[ONE] = replace(mesh.facts.members[ONE], status=MemberStatus.REMOVED)
    assert "which was removed" in mesh.warnings()["volume-down"]
    assert "start n1" not in mesh.warnings()["volume-down"]


def test_the_alert_neither_opens_nor_resolves_while_the_nodes_state_is_unknown(mesh):
    def observe(state):
        mesh.machines[ONE].state, seen = state, Observation()
        check_volumes(seen, mesh.view())
        return [each.severity for each in seen.found.values()], bool(seen.unsure)

    mesh.snapshot()
    assert observe(MemberState.DOWN)[0] == ["critical"]
    assert observe(MemberState.UNKNOWN) == ([], True)
    assert observe(MemberState.ALIVE) == ([], False)


def overdue(mesh):
    seen = Observation()
    check_volumes(seen, mesh.view())
    return seen.found.get(("snapshot-overdue", "notes"))


@pytest.mark.parametrize(("every", "minutes"), [("15m", 45), ("1m", 3), ("24h", 25 * 60)])
def test_a_snapshot_is_overdue_until_the_next_one(mesh, every, minutes):
    mesh.deploy(manifest(f"{{data: {{path: data, snapshots: {every}}}}}"))
    first = overdue(mesh)
    assert "data has none yet" in first.summary
    mesh.snapshot()
    mesh.wall_ms += minutes * 60_000
    assert overdue(mesh) is None
    mesh.wall_ms += 1000
    late = overdue(mesh)
    assert "overdue on n1: data was last saved at 2023-11-14T22:13:20Z" in late.summary
    assert 1 < late.patience < first.patience, "the node gets time to make up for a night without power"
    mesh.snapshot(reason=Reason.SCHEDULE)
    assert overdue(mesh) is None


def test_no_snapshot_is_overdue_on_a_node_that_is_down_or_without_a_schedule(mesh):
    mesh.snapshot()
    mesh.wall_ms += 86_400_000
    assert overdue(mesh)
    mesh.down(ONE)
    check_volumes(seen := Observation(), mesh.view())
    assert overdue(mesh) is None and ("snapshot-overdue", "notes") in seen.unsure
    mesh.machines[ONE].state = MemberState.ALIVE
    mesh.deploy(manifest("{data: {path: data, snapshots: off}}"))
    assert overdue(mesh) is None


def test_a_reported_problem_and_an_exceeded_size_give_warnings(mesh):
    mesh.change(ReportVolumes("notes", 1, (("data", 11 << 20),), "its folder is missing"))
    assert "its folder is missing" in mesh.warnings()["volume-problem"]
    assert "holds 11 MiB, more than its size of 10Mi" in mesh.warnings()["volume-full"]
    mesh.change(ReportVolumes("notes", 1, (("data", 10 << 20),), ""))
    assert mesh.warnings() == {}


def test_a_drain_is_stuck_without_a_target_and_while_its_move_keeps_failing(mesh):
    mesh.drain(ONE)
    assert mesh.warnings() == {}
    for node in (TWO, THREE):
        mesh.machines[node].takes_apps = False
    assert "each of 2 nodes does not run apps" in mesh.warnings()["volume-stuck"]
    mesh.machines[TWO].takes_apps = True
    mesh.change(move := requests.plan_move(mesh.view(), "notes", None))
    mesh.change(AbortOperation("notes", move.operation.id, "no space left"))
    mesh.wall_ms += 61_000
    mesh.change(requests.plan_move(mesh.view(), "notes", None))
    assert "the last move failed: no space left" in mesh.warnings()["volume-stuck"]


def test_a_release_that_leaves_its_volume_behind_gets_a_notice(mesh):
    def notices(*arguments):
        return "\n".join(release_notices(mesh.view(), manifest(*arguments)))

    assert notices() == notices("{data: data, more: more}") == ""
    assert "freecloud volumes rm notes/data" in notices("{}")
    assert "export notes/data -o - | freecloud volumes import notes/db -" in notices("{db: other}")
    renamed = inherit_volumes(manifest("{db: data}"), manifest())
    assert release_notices(mesh.view(), renamed) == ["the new volume db starts with the files of the volume data"]
    assert "n1, which lacks the required label disk=ssd" in notices("{data: data}", "constraints: {disk: ssd}")
    mesh.deploy(manifest("{}"))
    mesh.settle()
    assert notices("{}") == ""


def test_operations_become_events_but_routine_entries_do_not(mesh):
    mesh.snapshot(reason=Reason.SCHEDULE)
    mesh.change(ReportVolumes("notes", 1, (("data", 7),), ""))
    mesh.snapshot()
    mesh.change(move := requests.plan_move(mesh.view(), "notes", TWO))
    mesh.change(AbortOperation("notes", move.operation.id, "it was cancelled"))
    mesh.change(recovery := requests.plan_recovery(mesh.view(), "notes", TWO, force=True))
    mesh.change(AdvanceOperation("notes", recovery.operation.id, Phase.COPYING), TWO)
    assert mesh.say(RemoveApp("notes"))
    mesh.settle()
    mesh.change(requests.plan_removal(mesh.view(), "notes", None))
    assert [": ".join(each) for each in mesh.events if each] == [
        "volume.created: notes/data on n1",
        "volume.snapshot: notes: snapshot 2 (manual)",
        "volume.moving: notes/data to n2",
        "volume.failed: moving notes/data to n2: it was cancelled",
        "volume.recovering: notes/data on n2",
        "volume.recovered: notes/data on n2",
        "volume.removed: notes/data",
    ]


@pytest.mark.autojump
@pytest.mark.parametrize("cause", ["n1 is down", "it took longer than 120 s", "the disk is full"])
async def test_a_deploy_continues_with_a_warning_when_its_snapshot_fails(mesh, monkeypatch, cause):
    async def snapshot_double(app, reason, *, deadline):
        if cause == "the disk is full":
            raise FailedError(cause)
        await trio.sleep_forever()

    if cause == "n1 is down":
        mesh.down(ONE)
    monkeypatch.setattr(snapshots, "current_view", lambda services: mesh.view())
    ledger = SimpleNamespace(state=SimpleNamespace(volumes=mesh.volumes, members=mesh.facts.members))
    services = SimpleNamespace(ledger=ledger, volumes=SimpleNamespace(snapshot=snapshot_double))
    warning = f"continuing without a new snapshot of the volumes: {cause}"
    assert await snapshots.snapshot_before_release(services, "notes") == (0, warning)
