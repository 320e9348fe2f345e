"""State that cannot be read is not taken for missing."""

import errno
import os

import pytest

from daemon.cluster.fencing import check_not_removed
from daemon.config.home import Home
from mesh import file_checks
from mesh.security.identity import create_identity


def test_files_directories_and_missing_paths_are_told_apart(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "loop").symlink_to("loop")
    names = (".", "file", "file/below", "loop", "missing")
    assert [name for name in names if file_checks.exists(tmp_path / name)] == [".", "file"]
    assert [name for name in names if file_checks.is_dir(tmp_path / name)] == ["."]


@pytest.mark.parametrize(
    "check", [file_checks.exists, file_checks.is_dir, create_identity, lambda path: check_not_removed(Home(path))]
)
def test_a_failing_disk_raises(check, tmp_path, monkeypatch):
    def fail(*arguments, **options):
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patch, pytest.raises(OSError, match="Input/output error"):
        patch.setattr(os, "stat", fail)
        check(tmp_path)
    assert not list(tmp_path.iterdir())
