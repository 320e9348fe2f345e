"""Packing follows symbolic links within the project, and leaves out virtual environments."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest

from cli import output
from daemon.apps.source import source_files
from daemon.apps.source.pack import pack
from mesh.errors import UsageError
from tests.unit.apps.source.test_pack import git, own_configuration, packed, repo, write

pytestmark = pytest.mark.integration

__all__ = ["own_configuration", "repo"]


def contents(source: Path, *without: Path) -> dict[str, bytes]:
    archive = io.BytesIO()
    pack(source, archive, without=without, warn=output.warn)
    archive.seek(0)
    with tarfile.open(fileobj=archive) as opened:
        assert all(member.isreg() for member in opened)
        return {member.name: opened.extractfile(member).read() for member in opened}  # type: ignore[union-attr]


def test_links_within_the_repository_become_copies(repo: Path) -> None:
    write(repo, {"shared/words.py": "words", "LICENSE": "license", "web/app.py": "app"})
    (repo / "web/shared").symlink_to("../shared")
    (repo / "web/again.py").symlink_to("shared/words.py")
    (repo / "shared/LICENSE").symlink_to(repo / "LICENSE")
    assert contents(repo / "web") == {
        "app.py": b"app",
        "again.py": b"words",
        "shared/words.py": b"words",
        "shared/LICENSE": b"license",
    }


def test_without_a_repository_links_stay_in_the_current_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    project = tmp_path / "project"
    write(project, {".gitignore": "*.key"}, "shared/words.py", "shared/a.key", "web/app.py", ".aws/credentials")
    (project / "web/shared").symlink_to("../shared")
    monkeypatch.chdir(project)
    assert packed(Path("web")) == {"app.py", "shared/words.py"}
    for elsewhere in (project / "web", tmp_path, Path("/")):  # tmp_path is the home directory
        monkeypatch.chdir(elsewhere)
        with pytest.raises(UsageError, match=r"outside .*run the command in a project folder that contains both"):
            packed(project / "web")
    monkeypatch.chdir(project)
    (project / "web/notes").symlink_to("../.aws/credentials")
    with pytest.raises(UsageError, match="hidden"):
        packed(Path("web"))


def test_a_repository_in_the_home_directory_does_not_open_it_to_links(tmp_path: Path) -> None:
    git(tmp_path, "init")
    write(tmp_path, {}, "taxes.pdf", "web/app.py")
    (tmp_path / "web/notes").symlink_to("../taxes.pdf")
    with pytest.raises(UsageError, match="outside"):
        packed(tmp_path / "web")


@pytest.mark.parametrize(
    ("links", "message"),
    [
        ({"web/a": "../../outside"}, "outside the repository"),
        ({"web/a": "../shared", "shared/b": "../../outside/file"}, r"web/a/b: .*outside the repository"),
        ({"web/a": "."}, "leads back to the link"),
        ({"web/a": ".."}, "leads back to the link"),
        ({"web/a": "../shared", "shared/b": "../web"}, "leads back to the link"),
        ({"web/a": "b", "web/b": "a"}, "loop of links"),
        ({"web/a": "gone"}, "link to gone, which does not exist"),
        ({"web/a": "../pipe"}, "not a regular file"),
    ],
)
def test_escapes_loops_and_broken_links_are_refused(links: dict[str, str], message: str, repo: Path) -> None:
    write(repo, {}, "web/app.py", "shared/words.py", "../outside/file")
    os.mkfifo(repo / "pipe")
    for link, target in links.items():
        (repo / link).symlink_to(target)
    with pytest.raises(UsageError, match=message):
        packed(repo / "web")
    write(repo, {"web/.gitignore": "/a\n/b"})
    assert packed(repo / "web") == {".gitignore", "app.py"}, "the hint's cure works"


@pytest.mark.parametrize("target", [".env", ".git", ".git/config", "private", "private/key", "env/lib", "web/.env"])
def test_a_link_does_not_upload_an_ignored_target(target: str, repo: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write(repo, {".gitignore": ".env\nprivate/"}, ".env", "private/key", "env/pyvenv.cfg", "env/lib/a", "web/.env")
    write(repo, {}, "web/app.py")
    git(repo, "add", "--force", ".env")
    (repo / "web/innocent").symlink_to(f"../{target}")
    assert packed(repo / "web") == {"app.py"}
    assert "innocent is left out of the deploy, because it links to ignored" in capsys.readouterr().err


@pytest.mark.parametrize("target", [".venv/share/notes", "../node_modules/x", "out/a", "a.log", "/gone/.venv/bin/x"])
def test_a_broken_link_to_an_ignored_path_is_left_out(target: str, repo: Path, capsys) -> None:
    write(repo, {".gitignore": "out/\n*.log"}, "web/app.py")
    (repo / "web/notes").symlink_to(target)
    assert packed(repo / "web") == {"app.py"}
    assert "notes is left out of the deploy, because it links to ignored" in capsys.readouterr().err


def test_a_linked_folder_obeys_the_rules_of_both_places(repo: Path) -> None:
    write(repo, {".gitignore": "/lib/shared/a.key", "lib/.gitignore": "b.key", "web/.gitignore": "/shared/c.key"})
    write(repo, {}, *(f"lib/shared/{name}" for name in ("a.key", "b.key", "c.key", "d.py", "__pycache__/d")))
    (repo / "web/shared").symlink_to("../lib/shared")
    assert packed(repo / "web") == {".gitignore", "shared/d.py"}


def test_a_link_within_an_ignored_build_folder_is_followed(repo: Path) -> None:
    write(repo, {".gitignore": "dist/"}, "dist/index.html")
    (repo / "dist/404.html").symlink_to("index.html")
    assert packed(repo / "dist") == {"index.html", "404.html"}


def test_links_that_multiply_folders_are_refused(repo: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source_files, "LINKED_FOLDERS_MAX", 100)
    for level in range(30):
        (repo / str(level)).mkdir()
        for name in "ab" if level else "":
            (repo / str(level - 1) / name).symlink_to(f"../{level}")
    with pytest.raises(UsageError, match="more than 100 folders"):
        packed(repo / "0")


def test_virtual_environments_are_left_out_under_any_name(repo: Path) -> None:
    write(repo, {}, "app.py", "venv/pyvenv.cfg", "tools/py311/pyvenv.cfg", "env/settings.py", "../far/pyvenv.cfg")
    (repo / "venv/lib64").symlink_to("/usr/lib")
    (repo / "linked").symlink_to("../far")
    (repo / "node_modules").symlink_to("../missing")
    assert packed(repo) == {"app.py", "env/settings.py"}


def test_a_project_that_is_its_own_virtual_environment_keeps_its_code(repo: Path) -> None:
    write(repo, {}, "app.py", "pyvenv.cfg", "bin/activate", "lib/python3/site.py")
    assert packed(repo) == {"app.py"}


def test_an_env_file_that_is_stored_as_secrets_is_not_packed(repo: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write(repo, {".env": "A=1"}, "app.py")
    (repo / "settings.txt").symlink_to(".env")
    assert set(contents(repo, repo / ".env")) == {"app.py"}
    assert capsys.readouterr().err == ""
    assert set(contents(repo)) == {"app.py", ".env", "settings.txt"}
    assert "settings.txt is included in the deploy and may contain secrets" in capsys.readouterr().err
