"""The identity of a project's folder, and the files of it that stay on the user's machine."""

from __future__ import annotations

import io
import tarfile
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cli.compose.deploy import _pack
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.translation import translate
from daemon.apps.projects.origin import Identity, read_identity, with_origin
from daemon.apps.source.compose_folder import LocalProject, load_folder
from daemon.apps.source.identity import identity_of
from daemon.deploys.projects.plans import left_out
from daemon.deploys.projects.requests import ProjectRequest
from daemon.deploys.steps.ownership import foreign_folder
from tests.unit.apps.source.test_pack_context import COPY_ALL, write

WEB = "services: {web: {image: x}}"


def loaded(folder: Path, name: str = "", *files: Path) -> LocalProject:
    return load_folder(folder, files, name=name)


def ids_of(folder: Path, origin: str = "") -> list[str]:
    git = {".git/HEAD": "ref: refs/heads/main\n", ".git/config": f'[remote "origin"]\nurl = {origin}\n'}
    return loaded(write(folder, {"compose.yaml": WEB} | (git if origin else {}))).request["folder_ids"]


def identity(folder: Path, origin: str = "") -> Identity:
    ids_of(folder, origin)
    found = read_identity({"identity": identity_of(folder, folder)})
    assert found is not None
    return found


def test_only_the_same_folder_or_a_clone_may_deploy_a_project_again(tmp_path: Path) -> None:
    foreign = partial(foreign_folder, is_named_after_folder=True)
    text = f"name: site-web\n# deployed from folder {ids_of(tmp_path / 'a/site')[0]}\n"  # as 0.3.0 wrote it
    first = identity(tmp_path / "a/site", "git@example.com:me/site.git")
    assert not foreign([], first) and not foreign([text], first)
    texts = [text, with_origin("name: site-db\n", first, "")]
    assert not foreign(texts, identity(tmp_path / "ci/site", "https://example.com/me/site"))
    for other in (identity(tmp_path / "b/site"), identity(tmp_path / "c/site", "https://example.com/you/site")):
        assert foreign(texts, other).startswith("another folder")
    assert foreign(["name: site-web\n"], first).startswith("an unknown folder")


def test_a_name_from_the_file_is_checked_too_and_allows_a_copy(tmp_path: Path) -> None:
    foreign = partial(foreign_folder, is_named_after_folder=False)
    texts = [with_origin("name: site-web\n", identity(tmp_path / "a", "git@example.com:me/site.git"), "")]
    assert foreign(texts, identity(tmp_path / "b", "git@example.com:you/site.git")).startswith("another folder")
    assert not foreign(texts, identity(tmp_path / "copy"))
    assert not foreign(["name: site-web\n"], identity(tmp_path / "b"))


def test_a_request_without_an_id_keeps_the_recorded_one() -> None:
    text = with_origin("name: site-web\n", Identity(ids=("a" * 16,)), "")
    assert with_origin("name: site-web\n", None, text) == text


def test_the_folder_of_the_compose_file_identifies_a_project_whose_name_nobody_chose(tmp_path: Path) -> None:
    ids, inner = ids_of(tmp_path / "docker"), loaded(tmp_path, "", tmp_path / "docker/compose.yaml")
    assert (inner.request["folder_ids"], inner.project.is_named_after_folder) == (ids, True)
    assert not loaded(tmp_path / "docker", "docker").project.is_named_after_folder
    assert not loaded(write(tmp_path, {"compose.yaml": f"name: x\n{WEB}"})).project.is_named_after_folder


def test_no_build_gets_the_secrets_of_inactive_services(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    text = """
include: [more.yaml]
services:
  web: {build: .}
  admin: {image: x, profiles: [p], env_file: [admin.conf, {path: b.conf}, missing, ., 7], secrets: [key], volumes: 7}
secrets: {key: {file: key.txt}, wrong: 7}
"""
    files = {"compose.yaml": text, "more.yaml": "services: {db: {image: x}}", "Dockerfile": COPY_ALL}
    local = loaded(write(tmp_path / "site", files | dict.fromkeys(["admin.conf", "b.conf", "key.txt", "a.py"], "")))
    private = frozenset(local.request["texts"]) | local.project.secret_files
    request = ProjectRequest(local.project, None, False, private, {}, {}, {}, False, None)
    plan: Any = {"services": [], "left_out": left_out(request, translate(local.project, Facts()))}
    content = io.BytesIO()
    assert _pack(content, local, plan, with_builds=True)
    with tarfile.open(fileobj=io.BytesIO(content.getvalue())) as archive:
        assert [name for name in archive.getnames() if not name.startswith(".")] == ["Dockerfile", "a.py"]
    warnings = " ".join(capsys.readouterr().err.split())
    assert "key.txt is left out" in warnings and ".yaml" not in warnings
