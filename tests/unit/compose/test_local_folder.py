"""The identity of a project's folder, and the files of it that stay on the user's machine."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path
from typing import Any

import pytest

from cli.compose.deploy import _pack
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.translation import translate
from daemon.apps.projects.origin import check_same_folder, with_origin
from daemon.apps.source.compose_folder import LocalProject, load_folder
from daemon.deploys.projects.plans import left_out
from daemon.deploys.projects.requests import ProjectRequest
from mesh.errors import ConflictError
from tests.unit.apps.source.test_pack_context import COPY_ALL, write

WEB = "services: {web: {image: x}}"


def loaded(folder: Path, name: str = "", *files: Path) -> LocalProject:
    return load_folder(folder, files, name=name)


def ids_of(folder: Path, origin: str = "") -> list[str]:
    git = {".git/HEAD": "ref: refs/heads/main\n", ".git/config": f'[remote "origin"]\nurl = {origin}\n'}
    return loaded(write(folder, {"compose.yaml": WEB} | (git if origin else {}))).request["folder_ids"]


def test_only_the_same_folder_or_a_clone_may_deploy_a_project_again(tmp_path: Path) -> None:
    text = with_origin("name: site-web\n", ids_of(tmp_path / "a/site"), "")
    first = ids_of(tmp_path / "a/site", "git@example.com:me/site.git")
    check_same_folder("site", [], first)
    check_same_folder("site", [text], first)
    texts = [text, with_origin("name: site-db\n", first, "")]
    check_same_folder("site", texts, ids_of(tmp_path / "ci/site", "https://example.com/me/site"))
    for other in (ids_of(tmp_path / "b/site"), ids_of(tmp_path / "c/site", "https://example.com/you/site")):
        with pytest.raises(ConflictError, match="from another folder"):
            check_same_folder("site", texts, other)
    with pytest.raises(ConflictError, match="from an unknown folder"):
        check_same_folder("site", ["name: site-web\n"], first)


def test_a_request_without_an_id_is_not_checked_and_keeps_the_recorded_one() -> None:
    text = with_origin("name: site-web\n", ["a" * 16], "")
    check_same_folder("site", [text], [])
    assert with_origin("name: site-web\n", [], text) == text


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
    request = ProjectRequest(local.project, None, False, private, {}, {}, {}, False, ())
    plan: Any = {"services": [], "left_out": left_out(request, translate(local.project, Facts()))}
    content = io.BytesIO()
    assert _pack(content, local, plan, with_builds=True)
    with tarfile.open(fileobj=io.BytesIO(content.getvalue())) as archive:
        assert [name for name in archive.getnames() if not name.startswith(".")] == ["Dockerfile", "a.py"]
    warnings = " ".join(capsys.readouterr().err.split())
    assert "key.txt is left out" in warnings and ".yaml" not in warnings
