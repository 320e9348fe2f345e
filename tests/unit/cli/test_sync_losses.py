"""`storage sync` says what it destroys, and asks about deletions if the user turns that on."""

from __future__ import annotations

import io
import json
import os
from pathlib import Path

import pytest

from cli.main import main
from cli.providers import prompts
from tests.unit.cli.memory_bucket import Bucket, put_in_place

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    """Return a bucket that has one file which the folder `mine` lacks, and lacks one that it has."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FREECLOUD_CONFIRM", raising=False)
    Path("mine").mkdir()
    Path("mine/local").write_text("12345")
    made = put_in_place(monkeypatch, tmp_path)
    made.objects["mine/stored"] = b"123"
    return made


def sync(*flags: str) -> int:
    return main(["storage", "sync", "mine", *flags])


def is_untouched(bucket: Bucket) -> bool:
    return (list(bucket.objects), list(Path("mine").iterdir())) == (["mine/stored"], [Path("mine/local")])


@pytest.mark.parametrize(
    ("flags", "lost"), [((), "1 object (3 B) from bucket files"), (("--down",), "1 local file (5 B) from mine")]
)
def test_delete_names_the_side_that_loses(bucket: Bucket, flags: tuple[str, ...], lost: str, capsys: Capture) -> None:
    for flag, status in (("--dry-run", 0), ("--confirm", 4)):
        assert sync("--delete", flag, *flags) == status
        assert f"would delete {lost}" in capsys.readouterr().err and is_untouched(bucket)
    assert sync("--delete", "--yes", *flags) == 0
    assert f"deleted {lost}" in capsys.readouterr().err and not is_untouched(bucket)


@pytest.mark.parametrize(
    ("variable", "flags", "typed", "status"),
    [
        ("", "--delete", "", 0),
        ("0", "--delete", "", 0),
        ("1", "", "", 0),
        ("1", "--delete --yes", "", 0),
        ("1", "--delete", "y\n", 0),
        ("1", "--delete", "\n", 4),
        ("1", "--delete --down", "n\n", 4),
        ("ture", "--delete", "y\n", 2),
    ],
)
def test_a_terminal_is_asked_only_on_request(
    bucket: Bucket, variable: str, flags: str, typed: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FREECLOUD_CONFIRM", variable)
    monkeypatch.setattr(prompts, "can_ask", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))
    assert (sync(*flags.split()), is_untouched(bucket)) == (status, status != 0)


@pytest.mark.parametrize("metadata", [{}, {"mtime": "1500000000"}], ids=["upload time", "stored time"])
def test_down_names_the_newer_files_that_it_replaces(bucket: Bucket, metadata: dict[str, str], capsys: Capture) -> None:
    later = 1_500_000_001 if metadata else 1_600_000_000
    for name, content, time in (("edited", "new", later), ("touched", "old", later), ("stale", "older", 10**9)):
        bucket.objects[f"mine/{name}"], bucket.metadata[f"mine/{name}"] = b"old", metadata
        Path("mine", name).write_text(content)
        os.utime(Path("mine", name), (time, time))
    assert sync("--down", "--dry-run", "--json") == 0
    steps = map(json.loads, capsys.readouterr().out.splitlines())
    assert [step["path"] for step in steps if step.get("replaces_newer")] == ["mine/edited"]
    assert (sync("--down", "--confirm"), Path("mine/edited").read_text()) == (4, "new")
    assert (sync("--down", "--yes"), Path("mine/edited").read_text()) == (0, "old")
    warnings = [line for line in capsys.readouterr().err.splitlines() if line.startswith("warning")]
    assert warnings == ["warning: replaced the newer local file mine/edited"]
