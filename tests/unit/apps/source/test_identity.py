"""A node recognizes a project wherever it is deployed from, and tells it from another of the same name."""

from __future__ import annotations

import shutil
from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from daemon.apps.detection.image_app import detect_image
from daemon.apps.projects.origin import Identity, identity_in, read_identity, with_origin, without_origin
from daemon.apps.source.identity import identity_of, with_project
from daemon.deploys.steps.ownership import foreign_origin
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Installed, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.apps.source.test_pack_context import write

WEB = "name: web\ncommand: python3 server.py\n"
SHOP, BLOG = "git@git.example.test:team/shop.git", "git@git.example.test:team/blog.git"


def project(folder, code="shop", origin="", **more):
    files = {"app.yaml": WEB, "requirements.txt": "flask\n", "server.py": code, **more}
    if origin:
        files |= {".git/HEAD": "ref: refs/heads/main\n", ".git/config": f'[remote "origin"]\nurl = {origin}\n'}
    return write(folder, files)


def identity(folder):
    return read_identity({"identity": identity_of(folder, folder)})


def release_of(text):
    return Release("web", 1, "", 0, encode_manifest(parse(text)), text, 0, ())


def deployed_from(folder, text=WEB, previous=""):
    return release_of(with_origin(text, identity(folder), previous))


def origin_seen_from(folder, release, text=WEB):
    return foreign_origin(release, AppYaml(text), identity(folder), is_live=True)


@pytest.mark.parametrize(
    ("first", "second", "code"),
    [(SHOP, BLOG, "blog"), (SHOP, BLOG, "shop"), ("", "", "blog"), (SHOP, "", "blog"), ("", BLOG, "blog")],
)
def test_another_project_is_told_apart(tmp_path, first, second, code):
    release = deployed_from(project(tmp_path / "a/web", origin=first))
    assert origin_seen_from(project(tmp_path / "b/web", code, second), release) == "another project"


def test_another_repository_in_the_same_workspace_is_told_apart(tmp_path):
    release = replace(identity(project(tmp_path / "job", origin=SHOP)), stamps=())
    shutil.rmtree(tmp_path / "job")
    assert not identity(project(tmp_path / "job", "blog", BLOG)).matches(release, accepts_copy=True)


@pytest.mark.parametrize(
    "url", [SHOP, "https://ci:token@git.example.test/team/shop", "ssh://git@git.example.test:22/team/shop.git"]
)
def test_a_clone_may_have_any_code(tmp_path, url):
    release = deployed_from(project(tmp_path / "shop", origin=SHOP))
    assert not origin_seen_from(project(tmp_path / "ci", "rewritten", url), release)


@pytest.mark.parametrize("origin", ["", SHOP])
def test_a_clone_of_a_local_clone_is_the_same_project(tmp_path, origin):
    first = project(tmp_path / "shop", origin=origin, **{".git/HEAD": "ref: refs/heads/main\n"})
    assert not origin_seen_from(project(tmp_path / "clone", "rewritten", str(first)), deployed_from(first))


@pytest.mark.parametrize("is_detected", [False, True])
def test_a_folder_may_move_and_get_another_origin(tmp_path, is_detected):
    folder = project(tmp_path / "shop", origin=SHOP)
    release = deployed_from(folder, with_project(WEB, folder) if is_detected else WEB)
    moved = write(folder.rename(tmp_path / "moved"), {"server.py": "new", ".git/config": ""})
    assert not origin_seen_from(moved, release, with_project(WEB, moved) if is_detected else WEB)
    assert not origin_seen_from(write(moved, {".git/config": f'[remote "origin"]\nurl = {BLOG}\n'}), release)


def test_a_copy_without_git_counts_only_if_its_manifest_names_the_app(tmp_path):
    code = {"models.py": "models\n", "views/home.py": "home\n"}
    folder = project(tmp_path / "shop", origin=SHOP, **code)
    copy = project(tmp_path / "copy", "edited", **code | {"models.py": "models\r\n", "node_modules/a.js": "a"})
    first = deployed_from(folder)
    assert not origin_seen_from(copy, first)
    detected = deployed_from(folder, with_project(WEB, folder))
    assert origin_seen_from(copy, detected, with_project(WEB, copy)) == "another project"

    second = deployed_from(copy, previous=first.manifest_text)
    assert not origin_seen_from(project(tmp_path / "clone", "rewritten", SHOP), second)


def test_a_project_that_was_replaced_on_purpose_does_not_come_back(tmp_path):
    shop, blog = project(tmp_path / "shop"), project(tmp_path / "blog", "blog")
    replaced = deployed_from(blog, previous=deployed_from(shop).manifest_text)
    assert (origin_seen_from(shop, replaced), origin_seen_from(blog, replaced)) == ("another project", "")


def test_apps_of_the_previous_release_keep_deploying(tmp_path):
    folder = project(tmp_path / "shop")
    assert not origin_seen_from(folder, release_of(WEB))
    assert not origin_seen_from(folder, release_of(with_project(WEB, folder)))
    assert origin_seen_from(folder, release_of(WEB), with_project(WEB, folder)) == "a manifest"


def test_an_image_and_a_program_from_the_catalog_have_owners_too(tmp_path):
    folder = project(tmp_path / "shop")
    release = release_of(with_origin(detect_image("acme/web:1", "")["manifest"], Identity(), ""))
    assert not origin_seen_from(folder, release, "name: web\nimage: acme/web:2\n")
    assert origin_seen_from(folder, release) == "another project"
    other = AppYaml(detect_image("other/web:1", "")["manifest"])
    assert foreign_origin(release, other, Identity(), is_live=False) == "another project"
    installed = replace(parse(WEB), installation=Installed("web", "gitea", "Gitea", "1", "", False))
    assert origin_seen_from(folder, replace(release, manifest=encode_manifest(installed))) == "the catalog"


@pytest.mark.parametrize("text", [WEB, WEB + "env:\n  A: |\n    last"])
def test_the_record_changes_no_setting_and_outlasts_a_deploy_without_an_identity(tmp_path, text):
    given = identity(project(tmp_path, origin=SHOP))
    recorded = with_origin(text, given, "")
    assert (parse(recorded), identity_in(recorded), without_origin(recorded)) == (parse(text), given, text)
    assert with_origin(text, None, recorded) == recorded


@pytest.mark.parametrize(
    "fields", [{"ids": "a"}, {"ids": [1]}, {"repository": 5}, {"files": ["a" * 16] * 33}, {"x": 1}]
)
def test_a_malformed_identity_is_refused(fields):
    with pytest.raises(UsageError, match="identity"):
        read_identity({"identity": fields})
