"""`processes` and `redis` in a manifest, the manifests that the processes get, and their detection in a Procfile."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consensus.ledger.records import Release
from daemon.apps.detection.detect import name_from
from daemon.apps.detection.processes import JOINS, process_entry
from daemon.apps.projects.process_manifests import is_related, is_up_to_date, matches, process_files
from mesh.errors import ManifestError
from scheduler.manifest.access import access_of
from scheduler.manifest.app_secrets import with_app_secrets, with_pending_secrets
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft, draft_change, draft_deploy, draft_process
from scheduler.manifest.manifest import MIB, AppKind, Manifest, encode_manifest, process_app
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from tests.unit.daemon.test_detection import detected, manifest, package

WEB = "name: shop\ncommand: ./serve\n"
SHOP = WEB + "processes: {worker: ./work}\n"
PROCFILE = {"Procfile": "web: ./serve\nrelease: ./migrate\nworker: ./work 'a: b'\nclock: ./tick\n"}


def released(draft: Draft, at_ms: int = 0, bundle: str = "one") -> Release:
    return Release(draft.manifest.name, 1, bundle, 1, encode_manifest(draft.manifest), draft.written.text, at_ms, ())


def worker_draft(text: str) -> Draft:
    return draft_process(process_files(parse(text), AppYaml(text))["shop-worker"], None, "shop", {})


def worker_of(text: str) -> Manifest:
    return worker_draft(text).manifest


def test_a_process_inherits_the_build_and_the_access_but_not_the_role_of_its_main_app() -> None:
    main = parse(
        text := SHOP + "install: requirements.txt\nbuild: make\nenv: {A: b}\nsecrets: [KEY]\ndatabase: true\n"
        "bucket: files\nuses: [mail]\nredis: true\nreplicas: 1\ndomains: [shop.test]\nhealth: {path: /up}\n"
        "release_command: ./migrate\ngenerated_secrets: [SIGNING]\nvolumes: {data: {path: data}}\npublish: [8000]\n"
        "cron: [{name: a, schedule: '* * * * *', command: b}]\nresources: {memory: 1Gi}\n"
    )
    worker = worker_of(text)
    assert (worker.kind, worker.command, worker.database_app, dict(worker.servers)["redis"]) == (
        AppKind.WORKER,
        "./work",
        "shop",
        "shop-redis",
    )
    for key in ("install", "build", "env", "bucket", "resources", "project"):
        assert getattr(worker, key) == getattr(main, key)
    for key in ("domains", "release_command", "generated_secrets", "volumes", "cron", "processes", "replicas_set"):
        assert not getattr(worker, key)
    assert access_of(worker) < access_of(main)


@pytest.mark.parametrize(
    ("database", "owner", "engine"),
    [
        ("{engine: postgres, extensions: [vector]}", "shop", ""),
        ("other", "other", ""),
        ("{engine: neon}", "shop-worker", "neon"),
    ],
)
def test_a_process_reaches_the_same_database(database: str, owner: str, engine: str) -> None:
    worker = worker_of(f"{SHOP}database: {database}\n")
    assert (worker.database_app, worker.engine, worker.uses_postgres) == (owner, engine, False)


def test_its_own_settings_override_single_entries_and_survive_apps_set() -> None:
    own = "{command: [./work, a b], exclusive: true, env: {B: own}, resources: {memory: 64Mi}, rollout: {rollback: no}}"
    text = f"{WEB}env: {{A: a, B: b}}\nresources: {{cpu: 2}}\nprocesses:\n  worker: {own}\n"
    worker = worker_of(text)
    assert (worker.command, worker.exclusive, worker.rollout.rollback) == ("./work 'a b'", True, False)
    assert (dict(worker.env), worker.resources.cpu, worker.resources.memory_bytes) == (
        {"A": "a", "B": "own"},
        2,
        64 * MIB,
    )
    base = released(draft_deploy(AppYaml(text), None))
    changed = draft_change(base, {"processes": settings_of(parse(text))["processes"], "env.A": "new"}, ())
    again = process_files(changed.manifest, changed.written)["shop-worker"].manifest
    assert again == replace(worker, env=(("A", "new"), ("B", "own")), main_app="")
    assert draft_change(released(worker_draft(text)), {"env.C": "c"}, ()).manifest.main_app == "shop"


def test_a_process_discards_its_files_with_its_main_app_unless_it_has_its_own_volumes() -> None:
    text = SHOP + "volumes: {}\n"
    assert worker_of(text).discards_files
    assert not worker_of(SHOP).discards_files
    changed = draft_change(released(draft_deploy(AppYaml(SHOP), None)), {"volumes": "{}"}, ())
    file = process_files(changed.manifest, changed.written)["shop-worker"]
    assert file.manifest.discards_files

    own = draft_change(released(worker_draft(SHOP)), {"volumes": "{out: out}"}, ())
    for _ in range(2):
        own = draft_process(file, released(own), "shop", {})
        assert ([each.path for each in own.manifest.volumes], own.manifest.discards_files) == (["out"], False)


@pytest.mark.parametrize(("limit_mib", "reserved_bytes"), [(200, None), (300, 256 * MIB)])
def test_a_process_inherits_only_a_reservation_that_fits_its_limit(limit_mib: int, reserved_bytes: int | None) -> None:
    own = f"{{command: ./work, resources: {{memory: {limit_mib}Mi}}}}"
    resources = worker_of(f"{WEB}resources: {{memory_reserved: 256Mi}}\nprocesses: {{worker: {own}}}\n").resources
    assert (resources.memory_bytes, resources.memory_reserved_bytes) == (limit_mib * MIB, reserved_bytes)


def test_a_process_of_a_project_with_a_front_end_has_the_same_build() -> None:
    front = {"frontend/package.json": package("vite", scripts={"build": "vite build"})["package.json"]}
    text = detected({**PROCFILE, "requirements.txt": "flask", **front}, group=["worker"])["manifest"] or ""
    main, worker = parse(text), process_files(parse(text), AppYaml(text))["my-shop-worker"].manifest
    assert main.also_install and main.build
    for key in ("install", "also_install", "build", "packages", "raises_versions", "env"):
        assert getattr(worker, key) == getattr(main, key)


def test_a_container_s_process_runs_the_same_image() -> None:
    worker = worker_of("name: shop\nimage: shop:2\nport: 3000\nuser: '33'\nprocesses: {worker: work}\n")
    assert worker.container is not None
    assert (worker.container.image, worker.container.user, worker.kind) == ("shop:2", "33", AppKind.WORKER)


@pytest.mark.parametrize(
    ("text", "line", "cause"),
    [
        (WEB + "processes: [worker]", 3, "must map names to commands"),
        (WEB + "processes:\n  worker:\n", 4, "the process worker has no command"),
        (WEB + "processes:\n  worker:\n    replicas: 2\n", 4, "the process worker has no command"),
        (WEB + "processes:\n  worker:\n    command: a\n    replicas: many\n", 6, "must be a whole number"),
        (
            WEB + "processes:\n  worker:\n    command: a\n    secrets: [A]\n",
            6,
            "unknown key 'processes.worker.secrets'",
        ),
        (WEB + "processes: {web: a}", 3, "web cannot be listed"),
        (WEB + "processes: {Worker: a}", 3, "invalid process name"),
        (WEB + "processes: {a_b: x, a-b: y}", 3, "would both be the app shop-a-b"),
        (WEB + "processes: {" + ", ".join(f"p{n}: x" for n in range(21)) + "}", 3, "20"),
        ("name: shop\nruntime: static\nprocesses: {a: b}", 3, "a static site has no processes"),
        ("name: shop\nimage: a\nproject: p\nprocesses: {a: b}", 4, "a service of a compose project"),
        (WEB + "redis: redis://:hunter2@host", 3, "redis must be true, false or the name"),
        (WEB + "redis: true\nenv: {REDIS_URL: x}", 3, "`redis` sets REDIS_URL"),
        (WEB + "redis: true\nprocesses: {redis: x}", 3, "shop-redis has another use"),
        (WEB + "redis: true\nuntrusted: hosted", 3, "cannot run on untrusted nodes"),
    ],
)
def test_a_mistake_is_named_with_its_line(text: str, line: int, cause: str) -> None:
    with pytest.raises(ManifestError) as caught:
        parse(text)
    assert (caught.value.line, cause in str(caught.value), "hunter2" in str(caught.value)) == (line, True, False)


@pytest.mark.parametrize("text", [SHOP, WEB + "redis: true\n"])
def test_a_token_cannot_add_the_keys(text: str) -> None:
    assert access_of(parse(text)) > access_of(parse(WEB + "uses: [shop-redis]\n" * ("redis" in text)))


@pytest.mark.parametrize(("folder", "process"), [("shop", "a__b"), ("x" * 32 + "-" + "y" * 20, "worker")])
def test_a_process_has_the_name_that_a_separate_app_had(folder: str, process: str) -> None:
    assert process_app(name_from(folder), process) == name_from(folder, process)


def test_own_secrets_come_after_the_shared_ones_and_pending_ones_of_the_main_app_are_left_out() -> None:
    stored, worker = ["env:shop", "env:shop:1", "env:shop-worker"], worker_of(SHOP)
    assert with_pending_secrets(worker, stored).secrets == ("env:shop", "env:shop-worker")
    earlier = with_app_secrets(worker, ["env:shop-worker"])
    assert with_app_secrets(earlier, stored).secrets == ("env:shop", "env:shop-worker")


def test_a_process_is_released_again_unless_only_a_setting_of_the_main_app_has_changed() -> None:
    first, worker = released(draft_deploy(AppYaml(SHOP), None), 1), released(worker_draft(SHOP), 2)
    assert is_up_to_date(worker, first)
    assert not is_up_to_date(worker, replace(first, created_ms=3))
    assert not matches(worker, replace(first, bundle="two"))
    assert not matches(worker, released(draft_change(first, {"env.A": "b"}, ()), 3))
    change = draft_change(first, {"sticky": "true"}, ())
    assert is_up_to_date(worker, released(change, 3))
    with_secret = with_pending_secrets(change.manifest, ["env:shop", "env:shop:1"])
    assert not is_up_to_date(worker, released(replace(change, manifest=with_secret), 3))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("kind: worker\ncommand: ./work", True),
        ("kind: worker\ncommand: x\ndatabase: shop", True),
        ("kind: worker\ncommand: x\n# detected in project abc", True),
        ("kind: worker\ncommand: x\n# detected in project other", False),
        ("command: ./work", False),
        ("kind: worker\nimage: a\ncommand: ./work\nproject: shop", False),
    ],
)
def test_only_a_worker_of_the_same_project_may_become_a_process(text: str, expected: bool) -> None:
    main = released(draft_deploy(AppYaml(WEB + "# detected in project abc\n"), None))
    other = released(draft_deploy(AppYaml(f"name: shop-worker\n{text}\n"), None), bundle="two")
    assert is_related(other, "./work", "shop", [main]) is expected


def test_detection_lists_only_the_processes_that_were_asked_for() -> None:
    assert not manifest(PROCFILE, group=[]).processes
    assert "start one with `freecloud deploy --process worker`" in detected(PROCFILE, group=[])["warnings"][0]
    found = detected(PROCFILE, group=["worker", "gone"])
    files = process_files(parse(found["manifest"] or ""), AppYaml(found["manifest"] or ""))
    assert {app: file.manifest.command for app, file in files.items()} == {"my-shop-worker": "./work 'a: b'"}
    assert "leaves out clock of Procfile" in found["warnings"][0]
    assert 'clock: "./tick"}` in app.yaml' in detected(PROCFILE, group=[], arguments=None)["warnings"][0]


@pytest.mark.parametrize(
    ("options", "joins"),
    [
        ({"group": []}, True),
        ({"group": [], "name": "a-worker"}, True),
        ({"group": [], "name": "a"}, False),
        ({}, False),
    ],
)
def test_a_further_process_joins_unless_it_has_a_name_of_its_own(options: dict[str, Any], joins: bool) -> None:
    found = detected({**PROCFILE, "app.json": '{"env": {"KEY": {"generator": "secret"}}}'}, process="worker", **options)
    assert (found.get("joins", False), JOINS.search(found["manifest"] or "") is not None) == (joins, joins)
    assert any("each generate their own" in text for text in found["warnings"]) is not joins


def test_a_process_gets_its_own_build_only_if_it_needs_another_step() -> None:
    assert process_entry("./work", "b", "a && b") == '"./work"'
    assert process_entry("./work", "c", "a && b") == '{command: "./work", build: "c"}'


@pytest.mark.parametrize(
    ("files", "options", "is_offered"),
    [
        ({"requirements.txt": "rq"}, {}, True),
        ({"requirements.txt": "celery[redis]>=5"}, {}, True),
        (package("bullmq"), {}, True),
        ({"app.json": '{"addons": ["heroku-redis"]}'}, {}, True),
        ({"requirements.txt": "celery\n# redis"}, {}, False),
        ({"requirements.txt": "rq"}, {"secrets": ["REDIS_URL"]}, False),
        ({"requirements.txt": "rq"}, {"stored": {"redis": "false"}}, False),
        ({"requirements.txt": "rq"}, {"group": None}, False),
    ],
)
def test_redis_is_offered_and_never_added(files: dict[str, str], options: dict[str, Any], is_offered: bool) -> None:
    text = detected({**PROCFILE, **files}, **{"group": [], **options})["manifest"] or ""
    assert ("# redis: true" in text, parse(text).servers) == (is_offered, ())
