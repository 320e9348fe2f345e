"""The data that a release would leave behind."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from consensus.ledger.features.volume_records import AppVolumes, Volume
from consensus.ledger.records import App, Release, ReleaseState
from scheduler.detached_data import detached_data
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft, draft_change, draft_deploy
from scheduler.manifest.image_volumes import with_declared
from tests.unit.apps.test_processes import released
from tests.unit.scheduler.cluster import member

PROCESS, CONTAINER = "name: shop\ncommand: ./serve\n", "name: shop\nimage: shop\n"
STABLE = App("shop", 1, 0, 1, ReleaseState.STABLE, "", 0, 1)


def running(text: str) -> Release:
    return released(draft_deploy(AppYaml(text), None))


def lost(draft: Draft, volumes: tuple[str, ...] = ("data",), app: App = STABLE) -> list[str]:
    """Return what the draft leaves behind in a mesh where shop and php have these volumes."""
    records = {
        owner: AppVolumes(owner, member(1).node_id, "0" * 16, volumes=tuple(Volume(name, "1" * 16) for name in volumes))
        for owner in ("shop", "php")
    }
    state: Any = SimpleNamespace(
        apps={"shop": app, "shop-mysql": STABLE},
        secrets={"database:engine:copy": None},
        volumes=SimpleNamespace(apps=records),
        postgres=SimpleNamespace(unbound_apps=(), database_of=lambda app: None),
    )
    return [text.removeprefix("shop would no longer use ") for text in detached_data(state, draft)]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (PROCESS + "volumes: {data: var}", PROCESS, "the volume data at var"),
        (PROCESS + "volumes: {data: var}", PROCESS + "volumes: {other: lib}", "the volume data at var"),
        (PROCESS + "volumes: {data: var}", PROCESS + "volumes: {other: var/db}", "the volume data at var"),
        (CONTAINER + "volumes: {data: /var}", CONTAINER + "volumes: {other: /var}", "the volume data at /var"),
        (CONTAINER + "volumes: {data: /var}", CONTAINER + "volumes: {data: /srv}", "the volume data at /var"),
        (CONTAINER + "volumes: {data: /var}", CONTAINER + "volumes: {data: none}", "the volume data at /var"),
        (CONTAINER + "volumes: {data: none}", CONTAINER, "the volume data"),
        (CONTAINER + "mounts: {/var: php/data}", CONTAINER, "the volume php/data at /var"),
        (CONTAINER + "volumes: {data: /var}", PROCESS + "volumes: {other: var}", "the volume data at /var"),
        (PROCESS + "database: true", PROCESS, "the database of shop in the built-in engine"),
        (PROCESS + "database: true", PROCESS + "database: blog", "the database of shop in the built-in engine"),
        (PROCESS + "database: {engine: copy}", PROCESS + "database: {engine: postgres}", "the database copy"),
        (PROCESS + "bucket: one", PROCESS + "bucket: two", "the bucket one"),
        (PROCESS + "bucket: one", PROCESS + "volumes: {}", "the bucket one"),
        (PROCESS + "mysql: true", PROCESS, "the MySQL server shop-mysql"),
    ],
)
def test_these_changes_leave_data_behind(before: str, after: str, expected: str) -> None:
    assert lost(draft_deploy(AppYaml(after), running(before))) == [expected]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (PROCESS + "volumes: {data: var}", PROCESS + "volumes: {other: var}"),
        (PROCESS + "volumes: {data: var}", PROCESS + "volumes: {data: lib}"),
        (PROCESS + "volumes: {data: {file: var/app.db}}", PROCESS + "volumes: {other: var}"),
        (PROCESS + "volumes: {data: var}", PROCESS + "volumes: {}"),
        (PROCESS + "volumes: {data: var}", CONTAINER + "volumes: {data: /var}"),
        (PROCESS + "volumes: {unborn: var}", PROCESS),
        (CONTAINER + "volumes: {data: /var}", CONTAINER + "volumes: {data: {path: /var, size: 2Gi}, more: /srv}"),
        (CONTAINER + "mounts: {/var: 'php/data:ro'}", CONTAINER),
        (PROCESS + "database: {engine: detached}", PROCESS),
        (PROCESS, PROCESS + "database: true\nbucket: one"),
    ],
)
def test_these_changes_need_no_consent(before: str, after: str) -> None:
    assert lost(draft_deploy(AppYaml(after), running(before))) == []


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("data/db", "data", "the volume data at data/db, whose files would shift into data"),
        ("data", "data/db", "the volume data at data, whose files would shift into data/db"),
        ("data", "{writes: .}", "the volume data at data, whose files would shift into ."),
        ("{writes: .}", "data", "the volume data at ., whose files would shift into data"),
        ("{file: var/db/a.db}", "var", "the volume data at var/db/a.db, whose files would shift into var"),
        ("data", "{file: data/a.db}", "the files of the volume data at data, apart from one"),
        ("{writes: data}", "{file: lib/a.db}", "the files of the volume data at data, apart from one"),
        ("{writes: pages}", "pages", "the release's files in pages, which the volume data would hide"),
    ],
)
def test_a_volume_that_keeps_its_name_can_hide_files(before: str, after: str, expected: str) -> None:
    base = running(f"{PROCESS}volumes: {{data: {before}}}")
    draft = draft_deploy(AppYaml(f"{PROCESS}volumes: {{data: {after}}}"), base)
    advice = f"give the volume a new name to carry over the files at {draft.manifest.volumes[0].path}"
    assert lost(draft) == [f"{expected} ({advice})"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("{data: data/db}", "{other: data}"),
        ("{data: data/db}", "{data: data/db2}"),
        ("{data: {file: instance/a.db}}", "{data: instance}"),
        ("{data: {file: a.db}}", "{data: {file: instance/b.db}}"),
        ("{data: pages}", "{data: {writes: pages}}"),
        ("{data: {writes: pages}}", "{data: lib}"),
        ("{data: var}", "{data: {file: a.db}, other: var}"),
    ],
)
def test_these_changes_of_a_volume_keep_its_files_in_sight(before: str, after: str) -> None:
    base = running(f"{PROCESS}volumes: {before}")
    assert lost(draft_deploy(AppYaml(f"{PROCESS}volumes: {after}"), base)) == []


def test_a_volume_that_exists_does_not_take_over_the_files_of_another() -> None:
    draft = draft_deploy(AppYaml(PROCESS + "volumes: {older: var}"), running(PROCESS + "volumes: {data: var}"))
    assert lost(draft, ("data", "older")) == ["the volume data at var"]


@pytest.mark.parametrize(
    ("written", "stored", "expected"),
    [
        ("database: true", {"database": "{engine: copy}"}, "the database copy"),
        ("volumes: {}", {"volumes": "{data: var}"}, "the volume data at var"),
    ],
)
def test_an_unchanged_manifest_does_not_undo_a_stored_setting_unasked(
    written: str, stored: dict[str, str], expected: str
) -> None:
    base = released(draft_change(running(PROCESS + written), stored, ()))
    assert lost(draft_deploy(AppYaml(PROCESS + written), base)) == [expected]


def test_a_setting_can_give_up_the_volumes() -> None:
    base = running(PROCESS + "volumes: {data: var}")
    assert lost(draft_change(base, {"volumes": "{}"}, ())) == []
    assert lost(draft_change(base, {}, ["volumes"])) == ["the volume data at var"]


def test_a_detected_process_does_not_drop_the_volume_of_an_image() -> None:
    first = draft_deploy(AppYaml(CONTAINER), None)
    manifest, _ = with_declared(first.manifest, ["/data"], replicas=1, existing=())
    name, base = manifest.volumes[0].name, released(replace(first, manifest=manifest))
    draft = draft_deploy(AppYaml(PROCESS + "# detected in project 0123456789abcdef\n"), base)
    assert lost(draft, (name,)) == [f"the volume {name} at /data"]


def test_an_app_that_never_ran_has_nothing_to_leave() -> None:
    draft = draft_deploy(AppYaml(PROCESS), running(PROCESS + "database: true\nbucket: one\nvolumes: {data: var}"))
    assert lost(draft, app=replace(STABLE, state=ReleaseState.FAILED)) == []
    assert len(lost(draft)) == 3
