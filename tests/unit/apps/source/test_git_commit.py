"""The commit of a deploy and its dirty flag, on repositories that git made."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from daemon.apps.source.git.commit import Checkout, checkout_of, describe_commit
from daemon.apps.source.git.objects import OBJECT_BYTES_MAX, read_object

pytestmark = pytest.mark.integration


def git(folder: Path, *words: str) -> str:
    isolated = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "PATH": os.environ["PATH"]}
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words]
    return subprocess.run(command, cwd=folder, env=isolated, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def top(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    top = tmp_path.resolve() / "top"
    (top / "app" / "lib").mkdir(parents=True)
    for name in ("app/main.py", "app/lib/é.py", "app/lib.py", "app-notes"):
        (top / name).write_text("one\n")
    (top / "link").symlink_to("app-notes")
    git(top, "init", *getattr(request, "param", ()))
    git(top, "add", ".")
    git(top, "commit", "-m", "first")
    return top


def found(top: Path) -> Checkout | None:
    return checkout_of(top / "app", [path for path in (top / "app").rglob("*") if path.is_file()])


@pytest.mark.parametrize("top", [(), ("--object-format=sha256",)], indirect=True)
@pytest.mark.parametrize("words", ["status", "gc", "checkout --detach", "update-index --index-version 4"])
def test_a_clean_tree_has_its_commit(top: Path, words: str) -> None:
    git(top, *words.split())
    (top / "app" / "main.py").touch()
    (top / "not-uploaded").touch()
    assert found(top) == Checkout(git(top, "rev-parse", "HEAD"), False)


@pytest.mark.parametrize(
    "command",
    [
        "echo two > app/main.py",
        "rm app/main.py",
        "touch app/new.py",
        "chmod +x app/main.py",
        "ln -sf app link",
        "echo two > app/main.py && git add .",
        "git rm -q app/main.py",
    ],
)
def test_any_difference_makes_the_tree_dirty(top: Path, command: str) -> None:
    subprocess.run(command, shell=True, cwd=top, check=True)
    assert found(top) == Checkout(git(top, "rev-parse", "HEAD"), True)


def test_a_linked_work_tree_has_its_own_commit(top: Path) -> None:
    git(top, "worktree", "add", "../linked")
    git(top.parent / "linked", "commit", "--allow-empty", "-m", "second")
    assert found(top.parent / "linked") == Checkout(git(top, "rev-parse", "linked"), False)


def test_a_folder_that_no_commit_describes_has_none(top: Path, tmp_path: Path) -> None:
    for folder in (top / "untracked", tmp_path / "empty"):
        folder.mkdir()
        assert checkout_of(folder, []) is None
    git(tmp_path / "empty", "init")
    assert checkout_of(tmp_path / "empty", []) is None


def test_a_damaged_object_leaves_the_flag_unknown(top: Path) -> None:
    commit = git(top, "rev-parse", "HEAD")
    path = top / ".git" / "objects" / commit[:2] / commit[2:]
    path.unlink()
    path.write_bytes(b"damaged")
    assert found(top) == Checkout(commit, None)


@pytest.mark.parametrize("by_offset", ["true", "false"])
def test_commits_that_are_packed_as_deltas_are_read(top: Path, by_offset: str) -> None:
    for number in range(4):
        git(top, "commit", "--allow-empty", "-m", f"{number} {list(range(300))}")
    git(top, "-c", f"repack.useDeltaBaseOffset={by_offset}", "repack", "-adf")
    (index,) = (top / ".git").glob("objects/pack/*.idx")
    assert "chain length = 1" in git(top, "verify-pack", "-v", str(index))
    for commit in git(top, "rev-list", "HEAD").split():
        content = read_object(top / ".git" / "objects", bytes.fromhex(commit))
        assert content is not None and content.decode().strip() == git(top, "cat-file", "commit", commit)


@pytest.mark.parametrize("words", ["status", "repack -adf"])
def test_a_commit_that_inflates_beyond_the_limit_is_not_read(top: Path, words: str) -> None:
    (message := top.parent / "message").write_text("x" * (OBJECT_BYTES_MAX + 100))
    git(top, "commit", "-q", "--allow-empty", "-F", str(message))
    git(top, *words.split())
    commit = git(top, "rev-parse", "HEAD")
    assert (found(top), describe_commit(top, commit)) == (Checkout(commit, None), {})


def test_a_delta_that_grows_beyond_the_limit_is_not_applied(top: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(2):
        git(top, "commit", "--allow-empty", "-m", f"{number} {list(range(300))}")
    git(top, "repack", "-adf")
    (index,) = (top / ".git").glob("objects/pack/*.idx")
    listed = [line.split() for line in git(top, "verify-pack", "-v", str(index)).splitlines()]
    deltas = [words[0] for words in listed if words[1] == "commit" and len(words) == 7]
    delta = next(name for name in deltas if int(git(top, "cat-file", "-s", name)) > 1000)
    monkeypatch.setattr("daemon.apps.source.git.objects.OBJECT_BYTES_MAX", 1000)
    with pytest.raises(ValueError, match="a delta is too deep or too large"):
        read_object(top / ".git" / "objects", bytes.fromhex(delta))


@pytest.mark.parametrize("suffix", ["idx", "pack"])
@pytest.mark.parametrize("kept", [0, 5, 20, 60])
def test_a_truncated_pack_leaves_the_flag_unknown(top: Path, suffix: str, kept: int) -> None:
    git(top, "gc")
    commit = git(top, "rev-parse", "HEAD")
    (path,) = (top / ".git").glob(f"objects/pack/*.{suffix}")
    path.chmod(0o600)
    os.truncate(path, kept)
    assert (found(top), describe_commit(top, commit)) == (Checkout(commit, None), {})


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("packed-refs", ""),
        ("packed-refs", "damaged"),
        ("HEAD", "ref: HEAD"),
        ("HEAD", "ref: ../config"),
        ("HEAD", "ref: "),
    ],
)
def test_a_damaged_reference_names_no_commit(top: Path, name: str, text: str) -> None:
    git(top, "pack-refs", "--all")
    (top / ".git" / name).write_text(text)
    assert found(top) is None
