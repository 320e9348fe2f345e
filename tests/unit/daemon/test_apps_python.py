"""A node's apps keep their version of Python when the daemon gets another."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.ssh.remote.node import keep_apps_python
from daemon.config.home import Home
from daemon.local.apps_python import kept_python, remember_python
from scheduler.agent.replica_files import Built, write_built
from scheduler.runtimes.sandbox import Interpreter
from scheduler.runtimes.sandbox_probe import interpreters

OWN = interpreters()[0]


def installed(prefix: Path, name: str = "python3.11") -> Interpreter:
    for path in (prefix / "bin" / name, prefix / "lib" / name / "os.py"):
        path.parent.mkdir(parents=True)
        path.touch()
    return Interpreter(prefix.resolve() / "bin" / name, prefix.resolve())


@pytest.fixture
def home(tmp_path: Path) -> Home:
    (tmp_path / "home").mkdir()
    return Home(tmp_path / "home")


def add_replica(home: Home, python: Interpreter) -> Path:
    link = home.apps / "web-1/bin/python"
    link.parent.mkdir(parents=True)
    link.symlink_to(python.path)
    return link


def test_the_python_of_an_earlier_replica_outlasts_that_replica(home: Home, tmp_path: Path) -> None:
    link = add_replica(home, old := installed(tmp_path / "old"))
    keep_apps_python(home.root, str(installed(tmp_path / "that of the daemon").path))
    assert kept_python(home) == old
    remember_python(home, old, old)
    link.unlink()
    assert kept_python(home) == old


def test_a_stopped_app_keeps_the_python_of_its_build(home: Home, tmp_path: Path) -> None:
    old, downloaded = installed(tmp_path / "old"), installed(tmp_path / "conda")
    for built in (Built("a", "k", "v", str(old.path)), Built("b", "k", "v", str(downloaded.path), packages="p")):
        (folder := home.root / "builds" / built.app / "results/k").mkdir(parents=True)
        write_built(folder, built)
    assert kept_python(home) == old


def test_an_upgrade_records_the_python_of_a_node_without_apps_once(home: Home, tmp_path: Path) -> None:
    old = installed(tmp_path / "old")
    for python in (old, OWN):
        keep_apps_python(home.root, str(python.path))
        assert kept_python(home) == old


def test_another_copy_of_the_daemons_version_is_not_kept(home: Home, tmp_path: Path) -> None:
    add_replica(home, installed(tmp_path / "old"))
    home.apps_python.write_text(f"{installed(tmp_path / 'other', OWN.path.name).path}\n")
    assert kept_python(home) is None


@pytest.mark.parametrize("lost", ["bin/python3.11", "lib/python3.11/os.py"])
def test_a_python_that_is_not_installed_is_replaced_with_a_warning(
    home: Home, tmp_path: Path, lost: str, caplog: pytest.LogCaptureFixture
) -> None:
    add_replica(home, old := installed(tmp_path / "old"))
    (old.prefix / lost).unlink()
    assert kept_python(home) is None
    assert str(old.path) in caplog.text
    remember_python(home, OWN, None)
    assert home.apps_python.read_text() == f"{OWN.path}\n"


def test_a_python_that_failed_in_the_sandbox_is_tried_again(home: Home, tmp_path: Path) -> None:
    remember_python(home, OWN, old := installed(tmp_path / "old"))
    assert kept_python(home) == old
