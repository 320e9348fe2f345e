"""A long run continues where it was interrupted, and starts again if the code has changed."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests import saved_progress
from tests.saved_progress import KeptLines


def test_what_was_kept_is_known_again_for_the_same_code_alone(tmp_path: Path) -> None:
    path = tmp_path / "new" / "run"
    with KeptLines(path, "this") as first:
        assert first.lines == ()
        first.add({"seed": 1})
        first.add({"seed": 2})
    path.write_text(path.read_text() + '{"seed": 3, "fail')  # the process was killed
    with KeptLines(path, "this") as second:
        assert second.lines == ({"seed": 1}, {"seed": 2})
    with KeptLines(path, "another") as third:
        assert third.lines == ()


def test_the_digest_is_of_the_code_that_a_run_is_made_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_progress, "ROOT", tmp_path)
    beginnings = ("first.py", "named/*")
    (tmp_path / "named").mkdir()
    (tmp_path / "named" / "fault.py").write_text("import sys")
    (tmp_path / "named" / "table.tsv").write_text("import other")
    (tmp_path / "package" / "inner").mkdir(parents=True)
    (tmp_path / "package" / "__init__.py").write_text("")
    (tmp_path / "package" / "inner" / "deep.py").write_text("one")
    (tmp_path / "first.py").write_text("def late():\n    from package.inner import deep")
    (tmp_path / "other.py").write_text("import first")
    made_of = [path.relative_to(tmp_path).as_posix() for path in saved_progress.made_of(beginnings)]
    assert made_of == ["first.py", "named/fault.py", "named/table.tsv", "package/__init__.py", "package/inner/deep.py"]
    before = saved_progress.code_digest(beginnings)
    (tmp_path / "other.py").write_text("another")
    assert saved_progress.code_digest(beginnings) == before
    (tmp_path / "package" / "inner" / "deep.py").write_text("two")
    assert saved_progress.code_digest(beginnings) != before
