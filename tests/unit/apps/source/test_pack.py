"""`deploy` packs the files that git would keep. The real git is the reference, and is not on PATH while packing."""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import tarfile
from collections.abc import Mapping
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cli import output
from daemon.apps.source.pack import pack
from daemon.apps.source.pack_context import pack_for_containers
from mesh.errors import UsageError

pytestmark = pytest.mark.integration

GIT = shutil.which("git")


@pytest.fixture(autouse=True)
def own_configuration(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("GIT_", "XDG_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")


@pytest.fixture
def repo(tmp_path: Path) -> Path:
    git(tmp_path, "init", "-b", "main", "repo")
    return tmp_path / "repo"


def git(folder: Path, *words: str) -> str:
    if GIT is None:
        pytest.skip("needs git")
    identity = ["-c", "user.name=Test", "-c", "user.email=test@example.test", "-c", "protocol.file.allow=always"]
    return os.fsdecode(subprocess.run([GIT, *identity, *words], cwd=folder, capture_output=True, check=True).stdout)


def write(folder: Path, files: Mapping[str, str], *empty: str) -> None:
    for name, text in {**dict.fromkeys(empty, ""), **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())


def packed(source: Path, project: Path | None = None) -> set[str]:
    archive = io.BytesIO()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", "")
        pack(source, archive, *([project] if project else []), warn=output.warn)
    archive.seek(0)
    with tarfile.open(fileobj=archive) as opened:
        return set(opened.getnames())


def kept_by_git(folder: Path) -> set[str]:
    return set(git(folder, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")) - {""}


EXCLUDES = "[core]\nexcludesFile = ~/rules\n"
PLACES = {
    "parent": {".gitignore": "*.key\n"},
    "anchored in parent": {".gitignore": "/src/a.key\n/app.py\n"},
    "BOM and CRLF": {"src/.gitignore": "\ufeff*.key\r\n.gitignore\r\n"},
    "info/exclude": {".git/info/exclude": "\ufeff*.key"},
    "default global file": {"../.config/git/ignore": "*.key"},
    "global config": {"../.gitconfig": EXCLUDES, "../.config/git/ignore": "*.py"},
    "XDG config": {"../.config/git/config": '\ufeff[CORE] ExcludesFile="~/ru"\\\r\nles ; a comment\r\n'},
    "repository config": {".git/config": "[core]\nexcludesfile=../rules", "../.gitconfig": "[core]\nexcludesfile=x"},
    "include": {"../.gitconfig": "[include]\npath = more", "../more": EXCLUDES},
    "include in capitals": {"../.gitconfig": "[Include]\nPath = more", "../more": EXCLUDES},
    "repeated include": {
        "../.gitconfig": "[include]\npath = more\n[core]\nexcludesFile = x\n[include]\npath = more",
        "../more": EXCLUDES,
    },
    "includeIf gitdir": {"../.gitconfig": '[includeIf "gitdir:~/repo/"]\npath = more', "../more": EXCLUDES},
    "includeIf onbranch": {"../.gitconfig": '[includeIf "onbranch:ma*"]\npath = more', "../more": EXCLUDES},
    "includeIf hasconfig": {
        "../.gitconfig": '[includeIf "hasconfig:remote.*.url:/srv/**"]\npath = more',
        ".git/config": '[remote "origin"]\nurl = /srv/a/b',
        "../more": EXCLUDES,
    },
    "includeIf that does not hold": {
        "../.gitconfig": EXCLUDES + '[includeIf "gitdir:other/"]\npath = more',
        "../more": "[core]\nexcludesFile =",
    },
    "ignoreCase": {".git/config": "[core]\nignorecase", ".gitignore": "*.KEY"},
    "precedence": {"../.config/git/ignore": "!a.key", ".git/info/exclude": "*.key\n*.py", ".gitignore": "!app.py"},
}


@pytest.mark.parametrize("place", PLACES)
def test_rules_are_read_from_every_place_that_git_reads(place: str, repo: Path) -> None:
    write(repo, {"../rules": "*.key\n", **PLACES[place]}, "src/app.py", "src/a.key")
    assert packed(repo / "src") == kept_by_git(repo / "src") == {"app.py"}


NAMES = ("a", "b.py", "A", "é", "a ", "#a", "!a", "[a]", "-", "1", "*", "\\")
TREE = [f"{folder}{name}" for folder in ("", "d/", "d/e/", "e/d/") for name in NAMES]
PARTS = (*NAMES, *"de///*?![]^ ", "**", "[a-c]", "[!a]", "[]-a]", "[z-a]", "[[:digit:]]", "[[:x:]]", ".py")
# Git versions disagree about `**` that directly follows a literal prefix.
LINES = st.lists(st.sampled_from(PARTS), min_size=1, max_size=4).map("".join)
LINES = LINES.filter(lambda line: all(part[-1:] in ("", "/") for part in line.removeprefix("!").split("**")[:-1]))


@pytest.mark.parametrize(
    ("top", "below"),
    [
        ("*\n!*/\n!*.py", ""),
        ("d/**\n!d/a", ""),
        ("d/\n!d/a", "!a"),
        ("*.py\ne/", "!e/"),
        ("a\\ \n\\#a\n**/e/?", "/1"),
        ("***/a\nd/***/1", "\\"),
        ("**\\/a\nd\\/1", "\\\\"),
    ],
)
def test_negation_and_special_characters_work_as_in_git(top: str, below: str, repo: Path) -> None:
    write(repo, {".gitignore": top, "d/.gitignore": below}, *TREE)
    assert packed(repo) == kept_by_git(repo)


@settings(max_examples=15, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(LINES, max_size=5), st.lists(LINES, max_size=3))
def test_generated_patterns_match_as_in_git(repo: Path, top: list[str], below: list[str]) -> None:
    write(repo, {".gitignore": "\n".join([*top, "!/kept"]), "d/.gitignore": "\n".join(below)}, "kept", *TREE)
    assert packed(repo) == kept_by_git(repo)


def test_a_linked_work_tree_uses_the_exclude_file_of_its_repository(repo: Path) -> None:
    git(repo, "commit", "--allow-empty", "-m", "first")
    git(repo, "worktree", "add", "../linked")
    write(repo, {".git/info/exclude": "*.key"}, "../linked/app.py", "../linked/a.key")
    assert packed(repo.parent / "linked") == kept_by_git(repo.parent / "linked") == {"app.py"}


def test_a_submodule_has_its_own_rules(repo: Path, tmp_path: Path) -> None:
    git(tmp_path, "init", "library")
    git(tmp_path / "library", "commit", "--allow-empty", "-m", "first")
    git(repo, "submodule", "add", "../library", "lib")
    write(repo, {".git/modules/lib/info/exclude": "*.key", ".gitignore": "*.c\n.env"}, "lib/a.c", "lib/a.key")
    assert packed(repo / "lib") == kept_by_git(repo / "lib") == {"a.c"}
    write(repo, {}, "lib/deep/.env", "lib/b.h")
    assert packed(repo) == {".gitignore", ".gitmodules", "lib/b.h"}, "rules within the source reach into it"


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
@pytest.mark.parametrize("option", ["--index-version=2", "--index-version=4", "--split-index"])
def test_tracked_files_are_packed_despite_a_rule_from_outside(option: str, object_format: str, tmp_path: Path) -> None:
    git(tmp_path, "init", f"--object-format={object_format}", "repo")
    repo = tmp_path / "repo"
    tracked = ["lib/" + "long" * 50, "lib/z", *(f"lib/{number}" for number in range(200))]
    write(repo, {".git/info/exclude": "lib/"}, "lib/untracked", "lib/intended", *tracked)
    git(repo, "add", "--force", *tracked)
    git(repo, "update-index", option)
    git(repo, "rm", "--cached", "lib/7", "lib/150")
    git(repo, "add", "--force", "--intent-to-add", "lib/intended")
    assert packed(repo) == kept_by_git(repo) > {"lib/8", "lib/intended"}


def test_tracked_files_are_packed_despite_a_rule_within_the_source(repo: Path, capsys) -> None:
    write(repo, {".gitignore": "*.pem\nlib/"}, "app.py", "id.pem", "lib/id.pem", "lib/util.py")
    git(repo, "add", "--force", ".")
    write(repo, {}, "lib/untracked.py")
    assert packed(repo) == {".gitignore", "app.py", "lib/util.py"}
    warnings = capsys.readouterr().err
    assert "lib/util.py, which git tracks" in warnings and "id.pem is left out" in warnings


def test_a_freecloudignore_keeps_tracked_files_out(repo: Path) -> None:
    files = {".freecloudignore": "private/\n*.md", "lib/.freecloudignore": "!keep.md"}
    write(repo, files, "app.py", "private/notes", "lib/a.md", "lib/keep.md")
    git(repo, "add", ".")
    assert packed(repo) == {*files, "app.py", "lib/keep.md"}


POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 12345\n"


def refusals(source: Path) -> list[str]:
    """Pack a source for a process and for a container, and return both errors."""
    write(source, {"Dockerfile": "FROM scratch\nCOPY . /"})
    with pytest.raises(UsageError) as process:
        packed(source)
    with pytest.raises(UsageError) as container:
        pack_for_containers(source, io.BytesIO(), [{"dockerfile": True}], warn=output.warn)
    return [str(process.value), str(container.value)]


def test_a_pointer_of_git_lfs_is_refused_unless_it_is_left_out(repo: Path) -> None:
    write(repo, {"models/a.bin": POINTER, "about.txt": f"A pointer looks like this: {POINTER}"})
    assert all("models/a.bin" in error and "pointer of Git LFS" in error for error in refusals(repo))
    write(repo, {".freecloudignore": "models"})
    assert "about.txt" in packed(repo)


@pytest.mark.parametrize("is_download", [False, True])
def test_an_empty_submodule_is_refused_unless_it_is_left_out(repo: Path, is_download: bool) -> None:
    write(repo, {".gitmodules": '[submodule "a.b"]\npath = web/theme\nurl = ../theme'}, "web/index.html", "api/app.py")
    git(repo, "update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},web/theme")
    for empty in ("web/theme", "api/uploads"):
        (repo / empty).mkdir()
    if is_download:
        shutil.rmtree(repo / ".git")
    assert all("web/theme" in error and "submodule" in error for error in refusals(repo / "web"))
    assert packed(repo / "api") == {"app.py"}
    write(repo, {"web/.freecloudignore": "theme"})
    assert "index.html" in packed(repo / "web")


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_rules_saved_as_utf_16_apply(encoding: str, repo: Path) -> None:
    write(repo, {}, "app.py", "key.pem")
    (repo / ".gitignore").write_bytes("\ufeffkey.pem\r\n".encode(encoding))
    assert packed(repo) == {".gitignore", "app.py"}


def test_a_build_folder_with_a_tracked_manifest_is_packed_whole(repo: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write(repo, {".gitignore": "dist/*\n!dist/app.yaml"}, "dist/app.yaml", "dist/index.js")
    assert packed(repo / "dist") == {"app.yaml", "index.js"}
    assert "deploying 1 ignored file from it" in capsys.readouterr().err


def test_an_ignored_env_file_stays_out_even_if_it_was_committed(repo: Path) -> None:
    write(repo, {".gitignore": ".env"}, ".env")
    git(repo, "add", "--force", ".env")
    assert packed(repo) == {".gitignore"}


@pytest.mark.parametrize("rule", ["dist/", "/out", "out/dist/*", "**/dist/**", "*", "out/dist/*\n!.gitkeep"])
def test_an_ignored_source_folder_is_packed_without_its_ignored_files(
    rule: str, repo: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write(repo, {".gitignore": f".env\n*.key\n{rule}"})
    write(repo / "out" / "dist", {}, ".gitkeep", "index.html", "js/app.js", ".env", "js/a.key")
    assert packed(repo / "out" / "dist") == {".gitkeep", "index.html", "js/app.js"}
    assert capsys.readouterr().err.endswith("a.key out of the deploy\n")


def test_built_in_exclusions_yield_only_to_a_rule_that_names_them(repo: Path) -> None:
    write(repo, {".gitignore": "*\n!*/\n!*.py"}, "a.py", ".venv/b.py", "node_modules/c.py", ".git/d.py")
    assert packed(repo) == {"a.py"}
    write(repo, {".gitignore": "!node_modules/\n!.git"})
    assert packed(repo) == {".gitignore", "a.py", "node_modules/c.py"}


def test_outside_a_repository_rules_apply_from_the_manifests_folder(tmp_path: Path) -> None:
    write(tmp_path, {".gitignore": "*.py", "app/.gitignore": "*.key"}, "app/src/app.py", "app/src/a.key")
    assert packed(tmp_path / "app" / "src", tmp_path / "app") == {"app.py"}


def test_each_packed_env_file_gets_a_warning(repo: Path, capsys: pytest.CaptureFixture[str]) -> None:
    secret = [".env", ".env.production", "prod.env", "web/.env.local"]
    write(repo, {".gitignore": ".env.test"}, *secret, ".env.test", ".env.example", ".env.local.sample", ".environment")
    packed(repo)
    out, err = capsys.readouterr()
    assert out == ""
    assert [line.split()[:2] for line in err.splitlines()] == [["warning:", str(repo / name)] for name in secret]


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({".git/config": "\n[core"}, "config, line 2"),
        ({".git/config": "[include]\npath = config"}, "nested"),
        ({".git/index": "DIRC"}, "git index"),
    ],
)
def test_a_damaged_repository_is_an_error(files: dict[str, str], message: str, repo: Path) -> None:
    write(repo, files, "app.py")
    with pytest.raises(UsageError, match=message):
        packed(repo)
