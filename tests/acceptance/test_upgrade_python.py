"""An upgrade of the last release on Debian's Python, with its own locked dependencies, to the Python of this one."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.ssh import wheels
from daemon.version import FEATURE_LEVEL, VERSION
from mesh.levels import MINIMUM_LEVEL
from tests.acceptance.test_upgrade_command import QUICK, released_build
from tests.acceptance.test_upgrade_systemd import FAILS_AT_START
from tests.e2e.cluster import wait_until
from tests.e2e.sql import ask
from tests.e2e.sshd import PYTHON, USER
from tests.e2e.upgrades import NEXT, Site, install, next_build, site, this_build
from tests.e2e.uplink import in_the_machines_network
from tests.e2e.wheel import pip
from tests.old_versions import LAST_RELEASE, LAST_VERSION
from tests.tools.docs import ROOT
from tests.tools.server_homes import write_folder

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.deadline(1800)]

OLD_PYTHON = Path("/usr/bin/python3").resolve()
OLD_VERSION = OLD_PYTHON.name.removeprefix("python")

APP = {
    "app.yaml": "name: web\ncommand: python app.py\ninstall: requirements.txt\n",
    "requirements.txt": "tiny\n",
    "app.py": """
import http.server, os, tiny
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), http.server.SimpleHTTPRequestHandler).serve_forever()
""",
}


def locked_environment(folder: Path) -> Path:
    """Install the last release's lock file for Debian's Python."""
    lock = folder.with_suffix(".txt")
    lock.write_bytes(subprocess.check_output(["git", "show", f"{LAST_RELEASE}:requirements.txt"], cwd=ROOT))
    subprocess.run([OLD_PYTHON, "-m", "venv", "--without-pip", folder], check=True)
    with in_the_machines_network():
        pip("--python", str(folder / "bin/python"), "install", "--require-hashes", "--no-compile", "-r", str(lock))
    return folder


def index_for_old_python(folder: Path) -> dict[str, str]:
    """Write a package that only Debian's Python can install, and return the variables that offer it to pip."""
    folder.mkdir()
    tag = f"cp{OLD_VERSION.replace('.', '')}-none-any"
    files = {
        "tiny.py": b"",
        "tiny-1.0.dist-info/METADATA": b"Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n",
        "tiny-1.0.dist-info/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n".encode(),
    }
    wheels.write_wheel(wheels.Package("tiny", "1.0", (tag,), tuple(files.items()), "tiny-1.0.dist-info"), folder)
    return {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(folder)}


def succeed(made: Site, *commands: str) -> None:
    for words in commands:
        done = made.on("n1", words)
        assert done.status == 0, done


def pythons(made: Site) -> set[Path]:
    return {Path(f"/proc/{node.pid}/exe").readlink() for node in made.mesh.nodes}


def replicas(made: Site) -> set[tuple[str, str, int]]:
    placed = made.mesh.nodes[0].client.get("/v1/apps/web")["placed"]
    return {(each["id"], each["health"], each["restarts"]) for each in placed}


def fail_without_a_change(made: Site, wheel: Path) -> None:
    """Try the old command, a machine without the new Python, and a build that does not start."""
    pids = [node.pid for node in made.mesh.nodes]
    done = made.upgrade(ROOT, "--force", QUICK)
    assert done.status == 1 and "no node was restarted" in done.err, done

    made.command = str(install(wheel, wheel.parent / "pipx-run"))
    box = made.boxes["n2"][0]
    box.python.unlink()
    done = made.upgrade(ROOT, "--force", QUICK)
    assert done.status == 1 and f"it has Python {OLD_VERSION}" in done.err and "uv python install" in done.err, done
    assert [node.pid for node in made.mesh.nodes] == pids
    assert not made.releases("n1") and not made.releases("n2")

    found = box.home / ".local/share/uv/python/cpython-3.14.1-linux-x86_64-gnu"
    assert box.run(USER, "mkdir -p .local/share/uv/python").status == 0
    found.symlink_to(Path(sys.base_prefix).resolve())
    done = made.upgrade(next_build(wheel, "9.0.1", added=FAILS_AT_START), "--force", QUICK)
    assert done.status == 1 and "returned to the previous version" in done.err, done


@pytest.mark.skipif(OLD_VERSION not in ("3.11", "3.12", "3.13"), reason="the system's Python is not an older one")
def test_the_daemons_move_to_the_new_python_and_the_apps_keep_the_old_one() -> None:
    with scratch() as folder:
        wheel, old = this_build(folder / "wheels"), released_build(folder, LAST_RELEASE)
        index, like = index_for_old_python(folder / "index"), locked_environment(folder / "locked")
        with site(old, ("root", USER), index, like=like) as made:
            first = made.mesh.nodes[0]
            succeed(made, f"deploy {write_folder(folder / 'web', APP)}", f"storage upload {ROOT / 'LICENSE'}")
            ask(first, "CREATE TABLE notes AS SELECT 'kept' AS text")
            before = replicas(made)
            fail_without_a_change(made, wheel)
            assert pythons(made) == {OLD_PYTHON}

            done = made.upgrade(ROOT, "--force", QUICK, hosts=[])
            assert "unfinished without n2" in done.err and pythons(made) == {OLD_PYTHON, PYTHON}, done
            done = made.upgrade("--undo")
            assert (done.status, made.versions()) == (0, [(LAST_VERSION, MINIMUM_LEVEL)] * 2), done
            assert pythons(made) == {OLD_PYTHON}

            done = made.upgrade(ROOT, "--force", QUICK)
            assert (done.status, made.versions(), pythons(made)) == (0, [(VERSION, FEATURE_LEVEL)] * 2, {PYTHON}), done
            wait_until("the replica was never restarted", lambda: replicas(made) == before)
            assert "kept" in ask(first, "SELECT text FROM notes")
            assert "Apache" in made.on("n2", "storage cat LICENSE").out

            succeed(made, "apps restart web", "apps set web env.COLOUR=red", "apps rollback web")
            succeed(made, "apps scale web --replicas 2")
            wait_until("each node has a replica", lambda: first.client.get("/v1/apps/web")["healthy"] == 2)
            assert len({each["node"] for each in first.client.get("/v1/apps/web")["placed"]}) == 2

            done = made.upgrade(next_build(wheel), "--force", QUICK)
            assert (done.status, made.commands()) == (0, [NEXT] * 2), done
            succeed(made, "apps restart web")
            assert first.run("apps", "exec", "web", "-n", "--", "python", "-V").out.startswith(f"Python {OLD_VERSION}.")
