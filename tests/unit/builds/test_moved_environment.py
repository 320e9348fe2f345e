"""A Python environment is made again when the state directory has another path."""

import os
import venv
from pathlib import Path

from scheduler.builds.store import MARK, venv_is_ready


def make_environment(home: Path) -> Path:
    path = home / "venvs" / "shop.key"
    venv.create(path, symlinks=True)
    path.chmod(0o755)
    (path / MARK).touch()
    return path


def test_an_environment_is_not_reused_after_the_state_directory_moves(tmp_path: Path) -> None:
    assert venv_is_ready(make_environment(tmp_path / "old home"))
    (tmp_path / "old home").rename(tmp_path / "new")
    assert not venv_is_ready(tmp_path / "new" / "venvs" / "shop.key")


def test_a_pipe_in_place_of_the_configuration_does_not_block(tmp_path: Path) -> None:
    path = make_environment(tmp_path)
    (path / "pyvenv.cfg").unlink()
    os.mkfifo(path / "pyvenv.cfg")
    assert venv_is_ready(path)
