"""The parts of `nodes add --ssh` that need no SSH server. A local `sh` stands in for the session."""

from __future__ import annotations

import ast
import os
import shutil
import subprocess
import sys
import tomllib
import zipfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.main import run
from cli.ssh import connection, remote, wheels
from cli.ssh.connection import connect, ssh_command
from cli.ssh.platforms import Platform, download
from cli.ssh.remote.agent import listen_address
from cli.ssh.remote.installation import Installation, unpack
from cli.ssh.remote.node import KEPT_VARIABLES, SECRET_LOST, Node, Program
from cli.ssh.remote.processes import Failure
from cli.ssh.remote.rollback import Rollback
from mesh.errors import FailedError, UnreachableError, UsageError
from tests.tools.docs import PACKAGES, ROOT

LAPTOP = Platform(11, "cp311", "x86_64", 36)
PI = Platform(13, "cp313", "aarch64", 41)

needs_ssh = pytest.mark.skipif(shutil.which("ssh") is None, reason="openssh-client is not installed")


def package(tag: str, *files: tuple[str, Path | bytes]) -> wheels.Package:
    info = {
        "tiny-1.0.dist-info/METADATA": b"Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n",
        "tiny-1.0.dist-info/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
    }
    return wheels.Package("tiny", "1.0", (tag,), (*files, *info.items()), "tiny-1.0.dist-info")


@pytest.mark.integration
@needs_ssh
@pytest.mark.parametrize("destination", ["pi", "pi@10.0.0.2", "me@corp@box", "root@fd00::2", "ssh://pi@box:2222"])
def test_the_destination_follows_the_end_of_the_options(destination: str) -> None:
    assert ssh_command(destination, port=22, identity=None, config=None)[-5:] == ["-p", "22", "--", destination, "sh"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        *(([f"--ssh={text}"], "invalid SSH destination") for text in ("", "pi@", "-v", "pi@-v", "a b", "a\nb", "$a")),
        (["--ssh=pi@box:2222"], "--ssh-port"),
        (["--ssh=box", "--ssh-port=70000"], "1 to 65535"),
        (["--ssh=box", "--ssh-identity=/no/such/key"], "no such file"),
        (["--ssh=box", "--image=x"], "--ssh takes no --image"),
        (["--provider=manual", "--untrusted"], "only for --ssh"),
        pytest.param(["--ssh=box", "--name=Big Box"], "invalid node name", marks=needs_ssh),
        pytest.param(["--ssh=box", "--listen=10.0.0.2"], "HOST:PORT", marks=needs_ssh),
        pytest.param(["--ssh=box", "--listen=0.0.0.0:6700"], "--advertise", marks=needs_ssh),
    ],
)
def test_a_bad_flag_is_refused_before_any_connection(flags: list[str], cause: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=cause):
        run(["nodes", "add", *flags, f"--home={tmp_path}"])


@pytest.mark.parametrize(
    ("tag", "platforms"),
    [
        ("py2.py3-none-any", [LAPTOP, PI]),
        ("cp311-cp311-manylinux2014_x86_64", [LAPTOP]),
        ("cp39-abi3-manylinux_2_34_aarch64", [PI]),
        ("cp39-abi3-manylinux_2_39_x86_64", []),
        ("cp312-abi3-manylinux_2_17_x86_64", []),
        ("cp311-cp311-manylinux_2_17_aarch64", []),
        ("cp311-cp311-musllinux_1_2_x86_64", []),
        ("cp311-cp311-macosx_11_0_x86_64", []),
    ],
)
def test_a_wheel_is_sent_only_where_it_runs(tag: str, platforms: list[Platform]) -> None:
    assert [platform for platform in (LAPTOP, PI) if platform.accepts([tag])] == platforms


def test_a_locally_compiled_wheel_needs_the_same_platform() -> None:
    assert LAPTOP.accepts(["cp311-cp311-linux_x86_64"], built_on=LAPTOP)
    assert not LAPTOP.accepts(["cp311-cp311-linux_x86_64"], built_on=replace(LAPTOP, glibc=41))


def test_the_dependencies_are_those_of_the_lock_file_and_the_project_has_its_data_files() -> None:
    lines = (ROOT / "requirements.txt").read_text().splitlines()
    dependencies = wheels.dependencies()
    assert {each.pin for each in dependencies} == {line.split()[0] for line in lines if line[:1].isalpha()}
    assert all(each.tags and each.files for each in dependencies)
    names = {name for name, _ in wheels.project_package().files}
    assert set(wheels.PACKAGES) == set(PACKAGES)
    assert {"daemon/static/index.html", "cli/demo/guestbook/app.yaml", "cli/ssh/remote/agent.py"} <= names
    assert not [name for name in names if "__pycache__" in name]


def test_unpacking_keeps_programs_executable_and_moves_data_folders(tmp_path: Path) -> None:
    (program := tmp_path / "tool").touch(0o755)
    files = ("tiny/tool", program), ("tiny-1.0.data/platlib/core.py", b"x = 1"), ("tiny-1.0.data/scripts/run", b"")
    wheel = wheels.write_wheel(package("py3-none-any", *files), tmp_path)
    with zipfile.ZipFile(wheel) as archive:
        assert len(archive.read("tiny-1.0.dist-info/RECORD").splitlines()) == len(archive.namelist())
    unpack(wheel, site := tmp_path / "site")
    assert sorted(path.name for path in site.iterdir()) == ["core.py", "tiny", "tiny-1.0.dist-info"]
    assert (site / "tiny/tool").stat().st_mode & 0o111


@pytest.mark.slow
def test_pip_downloads_the_wheel_of_the_other_platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for tag in ("cp311-cp311-manylinux_2_17_x86_64", "cp39-abi3-manylinux2014_aarch64"):
        wheel = wheels.write_wheel(package(tag), tmp_path)
    monkeypatch.setenv("PIP_CONFIG_FILE", "/dev/null")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    assert [path.name for path in download(["tiny==1.0"], PI, tmp_path / "got")] == [wheel.name]
    with pytest.raises(FailedError, match="No matching distribution found for tiny"):
        download(["tiny==1.0"], replace(PI, architecture="armv7l"), tmp_path / "none")


def test_the_remote_modules_need_only_the_standard_library_and_earlier_ones() -> None:
    for count, name in enumerate(remote.MODULES):
        earlier = {f"{remote.__name__}.{each}" for each in remote.MODULES[:count]}
        for node in ast.walk(ast.parse((ROOT / "cli/ssh/remote" / f"{name}.py").read_text())):
            if isinstance(node, ast.Import):
                assert {alias.name for alias in node.names} <= sys.stdlib_module_names
            elif isinstance(node, ast.ImportFrom):
                assert node.module in earlier or str(node.module).partition(".")[0] in sys.stdlib_module_names


def test_answers_are_found_between_the_output_of_rc_files_and_failures_name_the_machine() -> None:
    shell = ["sh", "-c", """printf '{"started": false}'; unset SSH_CONNECTION; exec sh"""]
    with connect(shell, "box", sys.executable) as session, pytest.raises(FailedError, match=r"box: .*--listen"):
        session.call("choose_address", peers=[("127.0.0.1", 6700)])


def test_a_failed_login_gives_the_last_message_of_ssh() -> None:
    shell = ["sh", "-c", "echo Permission denied. >&2; exit 255"]
    with pytest.raises(UnreachableError, match="cannot log in to box: Permission denied"), connect(shell, "box"):
        pytest.fail("the session started")


def test_loopback_is_never_chosen_as_the_address_of_another_machine() -> None:
    with pytest.raises(Failure):
        listen_address([("127.0.0.1", 6700)], "127.0.0.1 50000 127.0.0.1 22")


def test_a_restart_keeps_the_settings_in_the_environment_but_no_credentials() -> None:
    kept = ["PATH", "https_proxy", "FREECLOUD_PASSPHRASE_FILE", "FREECLOUD_SANDBOX", "FREECLOUD_NAMES"]
    dropped = ["PYTHONPATH", "FREECLOUD_TOKEN", "FREECLOUD_VAULT_PASSPHRASE", "FREECLOUD_NAME", "SSH_AUTH_SOCK"]
    assert list(filter(KEPT_VARIABLES.fullmatch, kept + dropped)) == kept


DAEMON_DOUBLE = """
import fcntl, os, sys
lock = open("lock", "w")
fcntl.flock(lock, fcntl.LOCK_EX)
print(os.getpid(), file=lock, flush=True)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="the daemon's settings are read from /proc")
@pytest.mark.parametrize("environment", [{}, {"FREECLOUD_JOIN_SECRET_FILE": "/run/secret"}])
def test_a_node_with_a_join_secret_restarts_without_its_old_pipe(
    environment: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands = []

    def record(self: Node, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        commands.append(words)
        return subprocess.CompletedProcess(words, 0, '{"notices": []}')

    monkeypatch.setattr(Node, "_freecloud", record)
    monkeypatch.chdir(tmp_path)
    installation: Any = SimpleNamespace(folder=tmp_path, python=sys.executable)
    node, pipe = Node(installation, str(tmp_path)), subprocess.PIPE
    command = [sys.executable, "-c", DAEMON_DOUBLE, "daemon", "--peers=a,b", "--key-descriptor=5"]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment) as daemon:
        assert daemon.stdout is not None and daemon.stdout.readline()
        node.stop()
    assert node.start({}, "", service=False) == (False, [] if environment else [SECRET_LOST])
    assert commands == [("up", "--detach", "--peers=a,b")]


def test_an_installation_deletes_only_its_own_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setenv("HOME", str(tmp_path))
    installation = Installation()
    for name in ("venv", "venv.old", "wheels"):
        (installation.folder / name).mkdir(parents=True)
        (installation.folder / name / "mine").write_text(name)
    installation.lock()
    notices = []
    for build in ("first", "second"):
        installation.begin(0)
        (installation.folder / "installing" / "build").write_text(build)
        notices += installation.activate(tmp_path, tmp_path)
        installation.clean()
    (kept,) = installation.folder.glob("venv.before-*")
    assert [str(kept) in each for each in notices] == [True]
    assert sorted(path.read_text() for path in installation.folder.glob("*/mine")) == ["venv", "venv.old", "wheels"]
    assert (installation.current / "build").read_text() == "second"


@pytest.mark.parametrize(
    ("new_level", "written", "outcome"),
    [
        ("22", "daemon.log", "was rolled back"),
        ("21", "ports.json", "was rolled back"),
        ("22", "boot", "not rolled back"),
        ("22", "parts/sql/state", "not rolled back"),
        ("unknown", "boot", "not rolled back"),
    ],
)
def test_an_upgrade_is_rolled_back_only_if_the_previous_version_can_read_the_data(
    new_level: str, written: str, outcome: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    installation, home = Installation(), tmp_path / "home"
    for name, level in (("venv", "21"), ("installing", new_level)):
        python = installation.folder / name / "bin/python"  # a double that prints its level, or records a start
        python.parent.mkdir(parents=True)
        start = f"""echo {level} "$@" > started; echo '{{"notices": []}}'"""
        python.write_text(f"#!/bin/sh\nif [ $2 = -c ]; then echo {level}; else {start}; fi\n")
        python.chmod(0o755)
        (installation.folder / name / "build").write_text(name)
    (home / "parts/sql").mkdir(parents=True)
    (home / "ports.json").write_text("before")
    previous = Program(str(installation.python), {}, {"sql": "127.0.0.1:5"})
    rollback = Rollback(installation, Node(installation, str(home)), previous)
    installation.activate(home, home)
    (home / written).write_text("by the new version")
    pids = iter([1234])  # the failed daemon is still exiting
    monkeypatch.setattr("cli.ssh.remote.node.pid_in", lambda home: next(pids, None))
    error = rollback.after(Failure("it did not start", why="the cause")).fields
    assert outcome in error["what"] + error["hint"] and error["why"] == "the cause"
    if outcome == "was rolled back":
        assert (tmp_path / "started").read_text().startswith("21 -P -m cli.main up --detach --sql=127.0.0.1:5")
        assert ((installation.current / "build").read_text(), (home / "ports.json").read_text()) == ("venv", "before")
    else:
        assert (installation.current / "build").read_text() == "installing" and not (tmp_path / "started").exists()


def test_the_installed_python_is_the_one_that_the_project_requires() -> None:
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"] == wheels.PYTHONS
    assert (ROOT / ".python-version").read_text().strip() == connection.PYTHON


@pytest.mark.parametrize(
    "place",
    [
        ".local/bin/python3.14",
        ".pyenv/versions/3.14.2/bin/python3.14",
        ".local/share/uv/python/cpython-3.14.2-linux-x86_64-gnu/bin/python3.14",
        ".local/lib/freecloud/releases/0.4.0-1/bin/python",
    ],
)
def test_python_is_found_in_the_home_folder(place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "PYTHON_PLACES", [each for each in connection.PYTHON_PLACES if "$HOME" in each])
    home = tmp_path / "a home"
    shell = ["env", "-i", f"HOME={home}", f"PATH={os.environ['PATH']}", "sh"]
    with pytest.raises(FailedError, match=r"uv python install 3\.14"), connect(shell, "box"):
        pytest.fail("the session started")
    (home / place).parent.mkdir(parents=True)
    (home / place).symlink_to(Path(sys.executable).resolve())
    with connect(shell, "box") as session, pytest.raises(FailedError, match="--listen"):
        session.call("choose_address", peers=[])
