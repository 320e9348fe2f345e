"""Which processes use the volumes of their main app, which volumes they get, and where they run."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from consensus.ledger.features.volume_records import AddVolume, AppVolumes
from consensus.ledger.records import App, Assignment, ReleaseState
from daemon.apps.projects.processes import drift_warnings
from daemon.apps.volumes import requests
from daemon.apps.volumes.mounts import borrowers_of, check_sharing
from daemon.deploys.processes.checks import check_sees_data
from mesh.errors import ManifestError, UsageError
from mesh.levels import GATE
from scheduler.agent.replica_files import user_of
from scheduler.agent.replica_plan import plan_of
from scheduler.detached_data import detached_data
from scheduler.main_volumes import should_use_main_volumes, with_main_volumes
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.image_volumes import unkept_paths, volume_name
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.rollbacks import plan_return
from tests.unit.apps.test_processes import released, worker_draft
from tests.unit.scheduler.cluster import assigns, member
from tests.unit.scheduler.test_shared_volumes import TWO, Mesh, refusal

HEAD, DATA = "name: shop\ncommand: ./serve\n", "volumes: {data: var}\n"
DETECTED = f"volumes: {{{volume_name('a.db')}: {{file: a.db}}}}\n"
STABLE = App("shop", 1, 0, 1, ReleaseState.STABLE, "", 0, 1)
HOME = member(1, labels={"disk": "ssd"})


def shop(more=DATA, worker="", head=HEAD):
    return f"{head}{more}processes: {{worker: {{command: ./work, {worker}}}}}\n".replace(", }", "}")


def sharing(text):
    draft = worker_draft(text)
    return replace(draft, manifest=replace(draft.manifest, uses_main_volumes=True))


def state_with(*texts, app=STABLE):
    """Return a cluster state in which these are the releases of shop, and its volumes are on HOME."""
    releases, base = {}, None
    for number, text in enumerate(texts, 1):
        releases["shop", number] = base = replace(released(draft_deploy(AppYaml(text), base)), number=number)
    return SimpleNamespace(
        apps={"shop": app},
        releases=releases,
        members={HOME.node_id: HOME},
        volumes=SimpleNamespace(apps={"shop": AppVolumes("shop", HOME.node_id, "0" * 16)}),
        postgres=SimpleNamespace(unbound_apps=(), database_of=lambda app: None),
        secrets={},
    )


def plan_in(state, text):
    plan = plan_of(Assignment("shop-worker-1", "shop-worker", 1, HOME.node_id, 1, 0, ""), released(sharing(text)))
    return with_main_volumes(state, replace(plan, main_app="shop"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (shop(), True),
        (shop(worker="exclusive: true"), True),
        (shop(worker="constraints: {disk: ssd}"), True),
        (shop(""), False),
        (shop("volumes: {files: /freecloud-files}\n", head="name: shop\nimage: shop\n"), False),
        (shop("volumes: {}\n"), False),
        (shop(worker="volumes: {}"), False),
        (shop(worker="replicas: 2"), False),
        (shop(worker="autoscale: {max: 2, cpu: 50%}"), False),
        (shop(worker="constraints: {gpu: big}"), False),
    ],
)
def test_a_process_uses_the_volumes_if_it_can(text, expected):
    assert should_use_main_volumes(state_with(text), worker_draft(text).manifest, parse(text)) is expected


def test_a_process_stays_apart_with_its_own_volumes_after_scaling_and_during_an_upgrade(monkeypatch):
    state, process, main = state_with(shop()), worker_draft(shop()).manifest, parse(shop())
    assert not should_use_main_volumes(state, replace(process, volumes=main.volumes), main)
    state.apps["shop-worker"] = replace(STABLE, name="shop-worker", replicas=3)
    assert not should_use_main_volumes(state, process, main)
    monkeypatch.setattr(type(GATE), "allows", lambda self, level: level <= 30)
    assert not should_use_main_volumes(state_with(shop()), process, main)


def test_a_process_that_cannot_see_detected_data_is_refused_until_the_owner_chooses():
    def check(text):
        check_sees_data(state_with(text), worker_draft(text).manifest, parse(text))

    with pytest.raises(UsageError, match=r"shop-worker would not see the data of shop in a\.db") as refused:
        check(shop(DETECTED, "replicas: 2"))
    assert "`volumes: {}`" in refused.value.hint
    check(shop(DETECTED, "replicas: 2, volumes: {}"))
    check(shop(DATA, "replicas: 2"))
    with pytest.raises(ManifestError, match="the process worker cannot state volumes"):
        parse(shop(worker="volumes: {own: own}"))


@pytest.mark.parametrize(
    ("worker", "has_own", "expected"),
    [("replicas: 2", False, "more than one replica"), ("", True, "data of its own"), ("", False, "deploy shop again")],
)
def test_status_says_why_a_process_does_not_see_the_volumes(worker, has_own, expected):
    state, draft = state_with(text := shop(worker=worker)), worker_draft(text)
    state.apps["shop-worker"] = replace(STABLE, name="shop-worker")
    state.releases["shop-worker", 1] = released(draft)
    process = replace(draft.manifest, volumes=parse(text).volumes if has_own else ())
    assert expected in drift_warnings(state, process)[0]
    assert drift_warnings(state, sharing(shop()).manifest) == []


def test_a_run_gets_the_volumes_and_the_user_of_the_release_that_serves():
    rolling = App("shop", 2, 1, 1, ReleaseState.ROLLING, "", 0, 1)
    plan = plan_in(state_with(shop(), shop("volumes: {}\n"), app=rolling), shop())
    main = plan_of(Assignment("shop-1", "shop", 1, HOME.node_id, 1, 0, ""), state_with(shop()).releases["shop", 1])
    assert (plan.volumes, plan.volume_app, user_of(plan)) == (main.volumes, "shop", user_of(main))
    renamed = plan_in(state_with(shop(), shop("volumes: {other: var}\n"), app=rolling), shop())
    assert [each.name for each in renamed.volumes] == ["other"]


def test_a_container_mounts_them_and_needs_none_for_the_volumes_of_its_image():
    text = shop("volumes: {data: /var/data, spare: none}\n", head="name: shop\nimage: shop\n")
    plan = plan_in(state_with(text), text)
    assert [(each.path, each.app, each.volume) for each in plan.shared_mounts] == [("/var/data", "shop", "data")]
    assert plan.volumes == () and unkept_paths(sharing(text).manifest, ["/var/data"], 1)[0] == []
    assert plan_in(state_with(text), shop()).volumes == ()


def test_neither_a_setting_nor_a_rollback_takes_the_volumes_away_without_consent():
    state, base = state_with(shop()), released(sharing(shop()))
    state.apps["shop-worker"] = app = App("shop-worker", 2, 1, 1, ReleaseState.STABLE, "", 0, 1)
    assert draft_change(base, {"env.A": "b"}, ()).manifest.uses_main_volumes
    assert detached_data(state, draft_change(base, {"volumes": "{}"}, ())) == []
    own = draft_change(base, {"volumes": "{own: own}"}, ())
    assert detached_data(state, own) == ["shop-worker would no longer use the volumes of shop"]
    releases = {("shop-worker", 1): released(worker_draft(shop())), ("shop-worker", 2): replace(base, number=2)}
    (amendment,) = plan_return(app, 1, releases, (), None).amendments()
    assert decode_manifest(amendment.manifest).uses_main_volumes


def test_a_running_process_ends_before_it_starts_on_the_node_of_the_volumes():
    mesh = Mesh()
    mesh.change(AddVolume("shop", "data", "a" * 16), TWO)
    mesh.deploy(parse(shop()))
    mesh.deploy(worker_draft(shop()).manifest)
    mesh.settle()
    (old,) = mesh.of("shop-worker")
    mesh.deploy(sharing(shop()).manifest)
    assert [(each.node, each.replaces) for each in assigns(mesh.act())] == [(TWO, old.replica_id)]
    mesh.settle()
    assert mesh.places() == [("shop", TWO), ("shop-worker", TWO)]
    assert borrowers_of(mesh.view(), "shop") == {"shop-worker": {"data"}}
    check_sharing(mesh.view(), parse(shop()))
    assert "shop-worker mounts it" in refusal(requests.plan_removal, mesh.view(), "shop", "data")
    assert "uses the volumes" in refusal(check_sharing, mesh.view(), sharing(shop(worker="replicas: 2")).manifest)
