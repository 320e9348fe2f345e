"""The questions on a terminal before many files are deleted, or an expiry rule deletes some at once."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import pytest

from cli.main import main
from cli.providers import prompts
from cli.storage import versions
from cli.storage.due import count_due
from tests.unit.cli.memory_bucket import Bucket, put_in_place

DAY_S = 86_400


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    monkeypatch.delenv("FREECLOUD_CONFIRM", raising=False)
    return put_in_place(monkeypatch, tmp_path)


def at_terminal(monkeypatch: pytest.MonkeyPatch, typed: str | None) -> None:
    monkeypatch.setattr(prompts, "can_ask", lambda: typed is not None)
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))


def version(key: str, day: int, *, is_newest: bool = False, size_bytes: int | None = 1, **more: Any) -> Any:
    modified_at = f"1970-01-{day + 1:02}T00:00:00Z"
    return {"key": key, "is_newest": is_newest, "size_bytes": size_bytes, "modified_at": modified_at, **more}


@pytest.mark.parametrize("command", ["rm", "sync"])
@pytest.mark.parametrize(
    ("count", "flags", "typed", "is_deleted"),
    [
        (10, [], "n\n", False),
        (10, [], "y\n", True),
        (10, ["--yes"], "n\n", True),
        (10, [], None, True),
        (9, [], "n\n", True),
        (1, ["--confirm"], None, False),
    ],
)
def test_deleting_many_files_asks(
    bucket: Bucket,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    command: str,
    count: int,
    flags: list[str],
    typed: str | None,
    is_deleted: bool,
) -> None:
    at_terminal(monkeypatch, typed)
    (tmp_path / "trip").mkdir()
    (tmp_path / "trip/kept").write_text("kept")
    bucket.objects = {f"trip/{number}": b"x" for number in range(count)}
    words = ["rm", "-r", "trip"] if command == "rm" else ["sync", "--delete", str(tmp_path / "trip")]
    status = main(["storage", *words, *flags])
    assert (status, "trip/0" in bucket.objects) == ((0, False) if is_deleted else (4, True))


def test_a_rule_asks_only_if_it_is_due(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    at_terminal(monkeypatch, "n\n")
    monkeypatch.setattr(versions, "listed", lambda *_: [{"versions": [version("a", 0, is_newest=True)]}])
    assert (main(["storage", "expire", "files", "--after", "30d"]), bucket.expiry) == (4, [])
    assert "1 file from bucket files now, and they can be restored for only 24 hours" in capsys.readouterr().err
    assert (main(["storage", "expire", "files", "--after", "36000d"]), len(bucket.expiry)) == (0, 1)


def test_due_files_are_counted_as_the_mesh_would_delete_them() -> None:
    listing = [
        version("logs/a", 1, is_newest=True),
        version("logs/a", 0, old_copy={}),
        version("logs/b", 9, is_newest=True, size_bytes=None),
        *(version("logs/b", day) for day in (4, 3, 2)),
        version("other", 0, is_newest=True),
    ]
    rule: Any = {"prefix": "logs/", "after_s": 5 * DAY_S, "old_after_s": 5 * DAY_S, "old_kept": 0}
    assert count_due(listing, [rule], 10 * DAY_S) == (1, 2)
    assert count_due(listing, [rule | {"after_s": None, "old_kept": 2}], 10 * DAY_S) == (0, 1)
