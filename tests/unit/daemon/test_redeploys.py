"""A redeploy without an app.yaml keeps the app's name, database, volumes and secrets, whatever detected it before."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

import pytest

from consensus.ledger.records import Release
from daemon.apps.detection.existing_app import group_of
from daemon.apps.detection.findings import findings_of
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft, draft_change, draft_deploy
from scheduler.manifest.image_volumes import with_declared
from scheduler.manifest.manifest import DETECTED, INFERRED
from scheduler.manifest.settings import changes_between, settings_of
from tests.unit.apps.test_processes import released
from tests.unit.daemon.test_detection import FASTAPI, FLASK, detected, manifest
from tests.unit.daemon.test_detection_runtimes import warnings

PROJECT = "# detected in project 0123456789abcdef\n"
ORIGINS = ["", PROJECT, *(f"# detection rules {version}\n{PROJECT}" for version in range(2, 7))]
"""The comments of a release from an app.yaml, and of one from each version of the rules that releases have stored."""

PLAIN = {"requirements.txt": "flask\ngunicorn", "app.py": FLASK}
WITH_DRIVER = PLAIN | {"requirements.txt": "flask\ngunicorn\npsycopg"}
WITH_VECTORS = PLAIN | {"requirements.txt": "flask\ngunicorn\npsycopg\npgvector"}
WITH_KEY = PLAIN | {"app.json": '{"env": {"KEY": {"generator": "secret"}, "OTHER": {"generator": "secret"}}}'}


def running(keys: str, origin: str = PROJECT) -> Release:
    return released(draft_deploy(AppYaml(f"name: my-shop\ncommand: ./old\n{keys}\n{origin}"), None))


def redeploy(files: dict[str, str], base: Release, **options: Any) -> Draft:
    """Draft the deploy of a client that knows nothing of the running app."""
    return draft_deploy(AppYaml(f"{detected(files)['manifest']}{PROJECT}"), base, **options)


def shown(keys: str, name: str = "my-shop", **fields: Any) -> Any:
    """Describe a running app as the API does."""
    found = draft_deploy(AppYaml(f"name: {name}\n{keys}\n"), None).manifest
    settings = [{"key": key, "value": value, "origin": "detected"} for key, value in settings_of(found).items()]
    app = {"name": name, "state": "stable", "previous_stable": None, "healthy": 1, "kind": found.kind.value}
    app |= {"database": found.database_app or None, "settings": settings, "removed_settings": [], "detection": 1}
    return cast(Any, app | fields)


@pytest.mark.parametrize("origin", ORIGINS)
@pytest.mark.parametrize("files", [PLAIN, WITH_DRIVER, WITH_VECTORS])
@pytest.mark.parametrize(
    "keys",
    [
        "database: true",
        "database: other",
        "database: {engine: neon}",
        "database: {engine: postgres, extensions: [vector]}",
        "database: true\nvolumes: {data: {path: var, size: 2Gi}}\nbucket: uploads\nsecrets: [TOKEN]",
        "database: true\nmysql: true\nserver_variables: {DB_HOST: mysql.host}",
    ],
)
def test_the_data_stays_and_the_rest_is_detected_anew(keys: str, files: dict[str, str], origin: str) -> None:
    base = running(keys, origin)
    before = draft_deploy(AppYaml(base.manifest_text), None).manifest
    for _ in range(2):  # the new release passes them on
        draft = redeploy(files, base)
        changed = {change.key.partition(".")[0] for change in changes_between(before, draft.manifest, None)}
        assert changed <= {"command", "install", "versions", "listen", "raise_versions", "resources"}
        assert draft.manifest.command.startswith("gunicorn app:app")
        base = released(draft)
    assert DETECTED.search(base.manifest_text)
    after_change = draft_change(base, {"env.MODE": "live"}, ()).manifest
    assert (after_change.secrets, after_change.volumes) == (before.secrets, before.volumes)


def test_the_deploy_names_what_it_keeps_and_the_comments_for_the_node_stay() -> None:
    text = f"name: my-shop\ncommand: ./new\nrelease_command: ./migrate\n{INFERRED}\n{PROJECT}"
    draft = draft_deploy(AppYaml(text), running("database: true\nvolumes: {data: {path: var}}"))
    assert draft.notices == ("keeping from release 1: database, volumes",)
    assert INFERRED in draft.written.text.splitlines()
    assert redeploy(WITH_DRIVER, running("database: true")).notices == ()


def test_a_new_dependency_adds_an_extension_only_on_postgresql() -> None:
    base = running("database: {engine: postgres, extensions: [citext]}")
    assert redeploy(WITH_VECTORS, base).manifest.extensions == ("citext", "vector")


def test_an_app_that_never_ran_and_an_app_yaml_keep_nothing() -> None:
    base = running("database: true")
    assert redeploy(WITH_VECTORS, base, has_run=False).manifest.wants_postgres
    assert not draft_deploy(AppYaml("name: my-shop\ncommand: ./new\n"), base).manifest.has_database


def test_the_owner_can_give_up_a_database_or_a_volume() -> None:
    base = released(redeploy(PLAIN, running("database: true\nvolumes: {data: {path: var}}")))
    after = redeploy(PLAIN, released(draft_change(base, {}, ["database", "volumes"]))).manifest
    assert (after.has_database, after.volumes) == (False, ())


def test_an_edit_in_the_wizard_wins_and_nothing_else_becomes_a_stored_setting() -> None:
    unedited = f"name: my-shop\ncommand: ./new\ndatabase: true\n{PROJECT}"
    base = running("database: true\nvolumes: {data: {path: var}}")
    after = draft_deploy(AppYaml(unedited.replace("database: true\n", "")), base, AppYaml(unedited)).manifest
    assert (after.has_database, len(after.volumes), after.stored) == (False, 1, (("database", None),))


def test_a_disk_may_grow_but_does_not_replace_another_volume() -> None:
    text = f"name: my-shop\ncommand: ./new\nvolumes: {{disk: {{path: var, size: 5G}}}}\n{PROJECT}"
    (grown,) = draft_deploy(AppYaml(text), running("volumes: {disk: {path: var}}")).manifest.volumes
    (kept,) = draft_deploy(AppYaml(text), running("volumes: {data: {path: var}}")).manifest.volumes
    assert (grown.size_bytes, kept.name) == (5 * 10**9, "data")


@pytest.mark.parametrize("origin", ORIGINS)
@pytest.mark.parametrize("keys", ["env: {KEY: known}", "secrets: [KEY]"])
def test_no_value_is_generated_for_a_variable_that_the_app_has(keys: str, origin: str) -> None:
    base = running(keys, origin)
    before = draft_deploy(AppYaml(base.manifest_text), None).manifest
    for _ in range(2):
        draft = redeploy(WITH_KEY, base)
        after, base = draft.manifest, released(draft)
        assert (after.generated_secrets, after.env, after.secrets) == (("OTHER",), before.env, before.secrets)


def test_no_value_is_generated_for_a_stored_variable() -> None:
    after = redeploy(WITH_KEY, released(draft_change(running(""), {"env.KEY": "known"}, ()))).manifest
    assert (after.generated_secrets, after.env) == (("OTHER",), (("KEY", "known"),))


def test_the_url_of_an_external_database_stays() -> None:
    keys = "env: {DATABASE_URL: 'postgres://db.test/shop'}"
    assert dict(redeploy(PLAIN, running(keys)).manifest.env) == {"DATABASE_URL": "postgres://db.test/shop"}
    assert not manifest(WITH_DRIVER, findings=findings_of(shown(f"command: ./old\n{keys}"))).has_database
    with pytest.raises(UsageError, match=r"cannot keep these of my-shop: env\.DATABASE_URL"):
        redeploy(WITH_DRIVER, running(keys))


def test_an_app_that_cannot_keep_its_data_is_refused() -> None:
    with pytest.raises(UsageError, match="cannot keep these of my-shop: volumes"):
        redeploy({"index.html": ""}, running("volumes: {data: {path: var}}"))
    draft = draft_deploy(AppYaml(f"name: my-shop\ndockerfile: true\n{PROJECT}"), None)
    with_volume, _ = with_declared(draft.manifest, ["/data"], replicas=1, existing=())
    base = released(replace(draft, manifest=with_volume))
    assert redeploy({"Dockerfile": ""}, base).manifest.volumes == with_volume.volumes


@pytest.mark.parametrize("files", [PLAIN, WITH_DRIVER, WITH_VECTORS])
@pytest.mark.parametrize("database", ["true", "other", "{engine: neon}"])
def test_detection_shows_the_database_and_the_volumes_that_stay(database: str, files: dict[str, str]) -> None:
    keys = f"command: ./old\ndatabase: {database}\nvolumes: {{data: {{path: var}}}}"
    before = draft_deploy(AppYaml(f"name: my-shop\n{keys}"), None).manifest
    for arguments in ((), None):  # of `deploy` and of `init`
        found = manifest(files, findings=findings_of(shown(keys)), arguments=arguments)
        assert (found.secrets, found.wants_postgres, found.volumes) == (before.secrets, False, before.volumes)


@pytest.mark.parametrize(
    ("keys", "secrets", "why"),
    [
        ("volumes: {data: {path: var}}", [], "its data may be on its volume"),
        ("", ["DB_HOST"], "it has its own DB_HOST"),
    ],
)
def test_an_app_with_data_elsewhere_gets_no_empty_database(keys: str, secrets: list[str], why: str) -> None:
    options = {"findings": findings_of(shown(f"command: ./old\n{keys}")), "secrets": secrets}
    assert not manifest(WITH_DRIVER, **options).has_database
    assert f"gets no database, because {why}; " in warnings(WITH_DRIVER, **options)


def test_an_app_without_data_gets_the_database_that_it_starts_to_use() -> None:
    assert manifest(WITH_DRIVER, findings=findings_of(shown("command: ./old")), secrets=["TOKEN"]).has_database


def test_an_app_with_volumes_keeps_the_folder_in_which_it_starts() -> None:
    files = {"backend/requirements.txt": "fastapi\nuvicorn", "backend/main.py": FASTAPI}
    assert manifest(files, findings=findings_of(shown("command: ./old"))).command.startswith("cd backend && ")
    findings = findings_of(shown("command: ./old\nvolumes: {data: {path: var}}"))
    assert manifest(files, findings=findings).command == "./old"
    assert "run `freecloud apps set my-shop 'command=cd backend && " in warnings(files, findings=findings)


def test_a_process_type_keeps_its_app_when_another_becomes_the_main_one() -> None:
    files = {"Procfile": "worker: ./work", "render.yaml": "services: [{type: web, startCommand: ./serve}]"}
    assert manifest(files, process="worker").name == "my-shop-worker"
    findings = findings_of(None, shown("kind: worker\ncommand: ./work"))
    assert manifest(files, process="worker", findings=findings).name == "my-shop"
    findings = findings_of(shown("kind: worker\ncommand: ./work", "my-shop-worker"))
    assert manifest({"Procfile": "worker: ./work"}, process="worker", findings=findings).name == "my-shop-worker"


@pytest.mark.parametrize("version", range(1, 7))
def test_a_separate_worker_does_not_join_its_main_app(version: int) -> None:
    main, worker = shown("command: ./old"), shown("kind: worker\ncommand: ./work", "my-shop-worker", detection=version)
    assert group_of(worker, main, "worker") is None
    assert group_of(None, main, "worker") == []


@pytest.mark.parametrize(
    "keys", ["secrets: [PGHOST, PGPASSWORD]", "secrets: [DATABASE_URL]", "env: {DB_HOST: db.example.com, DB_NAME: a}"]
)
def test_an_app_with_a_server_of_its_own_keeps_it_and_gets_no_empty_database(keys: str) -> None:
    base = running(keys, "")
    before = draft_deploy(AppYaml(base.manifest_text), None).manifest
    found = detected(WITH_DRIVER, findings=findings_of(shown(f"command: ./old\n{keys}")))
    for _ in range(2):
        draft = draft_deploy(AppYaml(f"{found['manifest']}{PROJECT}"), base)
        assert (draft.manifest.env, draft.manifest.secrets) == (before.env, before.secrets)
        assert not draft.manifest.database_app
        base = released(draft)


@pytest.mark.parametrize("variable", ["STORE: data/app.db", "DATABASE_URL: 'sqlite:///data/app.db'"])
def test_a_variable_that_points_into_a_volume_stays(variable: str) -> None:
    base = running(f"volumes: {{data: {{path: data}}}}\nenv: {{{variable}}}", "")
    before = draft_deploy(AppYaml(base.manifest_text), None).manifest
    for _ in range(2):
        draft = redeploy(PLAIN, base)
        assert draft.manifest.env == before.env
        base = released(draft)
