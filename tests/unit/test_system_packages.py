"""tests/system-packages.sh names what it installs, fails if it cannot, and starts and enables no service.

apt, dpkg and the tools that start services are doubles. Debian's real tools for enabling them work in a scratch root.
"""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.e2e.cluster import WAIT_S, wait_until

SCRIPT = Path(__file__).parents[1] / "system-packages.sh"
HELPERS = (Path("/usr/bin/deb-systemd-helper"), Path("/usr/sbin/update-rc.d"))

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        not all(path.exists() and "DPKG_ROOT" in path.read_text() for path in HELPERS),
        reason="needs Debian's init-system-helpers with support for DPKG_ROOT",
    ),
]

STARTERS = ("deb-systemd-invoke", "invoke-rc.d", "pg_createcluster")
DOUBLES = {
    "id": "echo 0",
    "dpkg": "exit 1",
    "dpkg-query": "echo installed old",
    "apt-config": 'echo "path=$PATH"',
    "apt-get": """
        for word; do case $word in --download-only) exit ;; DPkg::Path=*) PATH=${word#*=} ;; esac; done
        touch "$DPKG_ROOT/begun"
        read -r line <"$DPKG_ROOT/gate"
        postinst old && postinst new""",
    "postinst": """
        export DPKG_MAINTSCRIPT_PACKAGE=$1
        if deb-systemd-helper --quiet was-enabled $1.service; then deb-systemd-helper enable $1.service; fi
        update-rc.d $1 defaults
        deb-systemd-invoke start $1.service; invoke-rc.d $1 start; pg_createcluster 15 main""",
    **dict.fromkeys(STARTERS, 'echo $DPKG_MAINTSCRIPT_PACKAGE >>"$DPKG_ROOT/started"'),
}
INIT_SCRIPT = "### BEGIN INIT INFO\n# Default-Start: 2\n# Default-Stop: 0\n### END INIT INFO"


def prepare(root: Path) -> dict[str, str]:
    """Write the doubles and the files of two packages, and return the environment that uses them."""
    files = {f"doubles/{name}": text for name, text in DOUBLES.items()}
    for package in ("old", "new"):
        files[f"lib/systemd/system/{package}.service"] = "[Install]\nWantedBy=multi-user.target"
        files[f"etc/init.d/{package}"] = INIT_SCRIPT
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"#!/bin/sh\n{text}\n")
        (root / name).chmod(0o755)
    (root / "tmp").mkdir()
    os.mkfifo(root / "gate")
    return {"PATH": f"{root}/doubles:/usr/sbin:/usr/bin:/bin", "DPKG_ROOT": str(root), "TMPDIR": str(root / "tmp")}


def enabled(root: Path) -> list[str]:
    return sorted(path.name for path in root.glob("etc/**/*") if path.is_symlink() and not path.name.startswith("K"))


@pytest.mark.parametrize("interruption", [None, signal.SIGINT, signal.SIGTERM])
def test_only_a_package_that_was_there_before_runs_its_service(interruption: int | None, tmp_path: Path) -> None:
    environment = prepare(tmp_path)
    with (
        (tmp_path / "gate").open("r+b", buffering=0) as gate,
        subprocess.Popen(["sh", SCRIPT], env=environment, start_new_session=True) as script,
    ):
        try:
            wait_until("the installation begins", (tmp_path / "begun").exists)
            if interruption:
                os.killpg(script.pid, interruption)
        finally:
            gate.write(b"go\n")
        assert script.wait(WAIT_S) == (130 if interruption else 0)
    assert (tmp_path / "started").read_text().split() == ["old"] * len(STARTERS)
    assert enabled(tmp_path) == ["S01old", "old.service"]
    assert not list((tmp_path / "tmp").iterdir())
    subprocess.run(["postinst", "new"], env=environment, check=True, timeout=WAIT_S)  # a later upgrade
    assert enabled(tmp_path) == ["S01old", "old.service"]


def run_with_broken_apt(root, user, **variables):
    environment = prepare(root) | variables
    (root / "doubles/id").write_text(f"#!/bin/sh\necho {user}\n")
    (root / "doubles/apt-get").write_text("#!/bin/sh\necho E: Unable to locate package nginx; exit 100\n")
    return subprocess.run(["sh", SCRIPT], env=environment, capture_output=True, text=True, timeout=WAIT_S)


def test_root_sees_the_packages_and_a_failed_installation_fails(tmp_path):
    done = run_with_broken_apt(tmp_path, 0)
    assert done.returncode == 1
    assert done.stdout.startswith("installing with apt-get")
    assert " nginx " in done.stdout
    assert "Unable to locate package nginx" in done.stderr


@pytest.mark.parametrize(("user", "variables"), [(1000, {}), (0, {"SKIP_PACKAGES": "1"})])
def test_missing_packages_are_only_listed_without_root_or_on_request(tmp_path, user, variables):
    done = run_with_broken_apt(tmp_path, user, **variables)
    assert (done.returncode, done.stdout) == (0, "")
    assert " nginx " in done.stderr
