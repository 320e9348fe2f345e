"""The files that are uploaded to a provider, from a clone and from an installed wheel."""

from __future__ import annotations

import io
import json
import re
import shutil
import tarfile
from pathlib import Path

import pytest

from cli.ssh import wheels
from daemon.providers import build_context
from daemon.providers.build_context import BUILD_FILES, COPIES, PACKAGES, pack_context
from mesh.errors import UsageError
from tests.unit.providers.test_source import git_in
from tests.unit.test_house import ROOT

OWN = {"cli/main.py", "daemon/static/index.html", "query/é t.tsv", *(f"{COPIES}/{name}.in" for name in BUILD_FILES)}
STRAYS = (".env", "node.env", "state/identity", "daemon/state/network.json", "cli/notes.py", "cli/__pycache__/a.pyc")


def write(root: Path, names: object, text: str = "") -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text or name)


def unpacked(root: Path) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(pack_context(root))) as tar:
        assert all(entry.name.startswith("./") and (entry.isfile() or entry.isdir()) for entry in tar)
        return {entry.name[2:]: tar.extractfile(entry).read().decode() for entry in tar if entry.isfile()}


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    root = tmp_path / "clone"
    write(root, (*BUILD_FILES, "tests/test_a.py", *(name for name in OWN if not name.startswith(COPIES))))
    (root / COPIES).mkdir(parents=True)
    for name in BUILD_FILES:
        (root / COPIES / f"{name}.in").symlink_to(f"../../../{name}")
    git_in(root)("init")
    git_in(root)("add", ".")
    write(root, STRAYS, "private")
    return root


@pytest.fixture
def installed(clone: Path, tmp_path: Path) -> Path:
    """The folder into which a wheel of the clone was installed. Its build took the untracked files of the packages."""
    root, info = tmp_path / "site-packages", "freecloud-1.dist-info"
    names = [*OWN, *(name for name in STRAYS if name.startswith(PACKAGES))]
    for name in names:
        write(root, [name], (clone / name).read_text())
    write(root, ["cli/of_another_project.py", "../bin/freecloud"], "private")
    write(root, [f"{info}/METADATA"], "Name: freecloud\nVersion: 1\n")
    write(root, [f"{info}/RECORD"], "".join(f"{name},,\n" for name in (*names, "../bin/freecloud", f"{info}/RECORD")))
    write(root, [f"{info}/direct_url.json"], json.dumps({"url": clone.as_uri(), "dir_info": {}}))
    return root


@pytest.mark.integration
def test_a_clone_gives_its_tracked_files_as_they_are_now(clone: Path, tmp_path: Path) -> None:
    write(clone, ["cli/.env", "cli/prod.env", "cli/deleted.py", "../outside"], "private")
    for name, target in (("to_stray", "notes.py"), ("to_outside", tmp_path / "outside"), ("to_folder", "../state")):
        (clone / "cli" / name).symlink_to(target)
    git_in(clone)("add", "cli/.env", "cli/prod.env", "cli/deleted.py", "cli/to_*")
    (clone / "cli/deleted.py").unlink()
    write(clone, ["cli/main.py"], "changed")
    files = unpacked(clone)
    assert files.keys() == {*OWN, *BUILD_FILES}
    assert (files["cli/main.py"], files[f"{COPIES}/Dockerfile.in"]) == ("changed", "Dockerfile")


@pytest.mark.integration
def test_an_installation_gives_the_same_files_as_its_clone(clone: Path, installed: Path) -> None:
    assert unpacked(installed) == unpacked(clone)
    shutil.rmtree(clone)
    assert unpacked(installed).keys() - {*OWN, *BUILD_FILES} == {"cli/notes.py", "daemon/state/network.json"}


@pytest.mark.integration
def test_a_copy_whose_files_are_unknown_or_unusable_is_refused(clone: Path, installed: Path, monkeypatch) -> None:
    def refusal(root: Path) -> str:
        with pytest.raises(UsageError, match="pass --repo or --image") as caught:
            pack_context(root)
        return caught.value.why

    (clone / ".git/objects").rename(clone / "objects")
    assert "git cannot list" in refusal(clone) and "git cannot list" in refusal(installed)
    (clone / "objects").rename(clone / ".git/objects")
    write(installed, [f"{COPIES}/Dockerfile.in"], "../../../Dockerfile")
    assert "symbolic links were lost" in refusal(installed)
    (installed / COPIES / "Dockerfile.in").unlink()
    assert "cannot read" in refusal(installed)
    monkeypatch.setattr(build_context, "CONTEXT_BYTES_MAX", 100)
    assert "more than" in refusal(clone)
    (clone / "LICENSE").unlink()
    assert "has no file LICENSE" in refusal(clone)
    shutil.rmtree(clone / ".git")
    assert "neither a Git clone" in refusal(clone)


def test_the_upload_has_what_the_repositorys_own_build_context_has() -> None:
    allowed = re.findall(r"^!(.+)$", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
    assert sorted(allowed) == sorted((*BUILD_FILES, *PACKAGES)) and PACKAGES == wheels.PACKAGES
    assert {path.resolve() for path in (ROOT / COPIES).iterdir()} == {ROOT / name for name in BUILD_FILES}
