"""The managed PostgreSQL server runs and replicates at every sandbox level, for root and for an ordinary user."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.managed_postgres import wait_for_copies
from tests.e2e.offline_packages import conda_mirror
from tests.e2e.postgres_clients import postmaster_of, send_signal
from tests.e2e.uplink import in_the_machines_network
from tests.tools.postgres_mirror import SPECS

UID = 23456
USER = ("setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups")
ROOT_WITHOUT_MOUNTS = ("setpriv", "--bounding-set=-sys_admin")
WITHOUT_MOUNTS = (
    *(sys.executable, "-m", "tests.e2e.user_namespace", "65536"),
    *("sh", "-c", 'echo 0 > /proc/sys/user/max_mnt_namespaces && exec "$@"', "sh", *USER),
)
"""The limit applies only within the new user namespace."""

PARALLEL = "SELECT count(*) AS n FROM notes a JOIN notes b USING (id)"


def query(node, statement):
    done = node.run("db", "query", "--database", "first", statement)
    assert done.status == 0, done.err
    return done.out


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("level", "prefix"),
    [
        pytest.param("bubblewrap", (), id="root, bubblewrap"),
        pytest.param("uid", (), id="root, uid"),
        pytest.param("uid", ROOT_WITHOUT_MOUNTS, id="root, uid without mounts"),
        pytest.param("bubblewrap", USER, id="user, bubblewrap"),
        pytest.param("landlock", USER, id="user, landlock"),
        pytest.param("landlock", WITHOUT_MOUNTS, id="user, landlock without mounts"),
    ],
)
def test_the_server_replicates_and_survives_a_crash(level, prefix):
    if os.geteuid() or subprocess.run([*prefix, sys.executable, "-I", "-c", "import cli.main"]).returncode:
        pytest.skip("needs root, and a checkout that other users can read")
    with scratch() as folder, cluster(folder) as mesh:
        with in_the_machines_network():
            mirror = conda_mirror(folder / "mirror", *SPECS, "nss_wrapper")
        homes = folder / "homes"
        homes.mkdir()
        homes.chmod(0o1777)
        environment = {**mirror, "FREECLOUD_SANDBOX": level, "HOME": str(homes)}
        for name in ("n1", "n2"):
            node = Daemon(name, homes / name, prefix=prefix, environment=environment)
            done = node.join(mesh.token()) if mesh.nodes else node.up()
            mesh.nodes.append(node)
            assert done.status == 0, done.err
            assert node.status()["node"]["sandbox"].startswith(level)
        done = mesh.nodes[0].run("db", "postgres", "create", "first")
        assert done.status == 0, done.err
        has_wrapper = any(homes.glob("n1/postgres/*/conf/passwd"))  # neither user is in /etc/passwd
        assert has_wrapper == (prefix in (ROOT_WITHOUT_MOUNTS, WITHOUT_MOUNTS))
        primary, standby = wait_for_copies(mesh, 2)
        query(standby, "CREATE TABLE notes AS SELECT generate_series(1, 12345) AS id")
        query(standby, "ALTER DATABASE first SET debug_parallel_query = on")  # its workers need shared memory
        (old,) = postmaster_of(primary)
        assert Path(f"/proc/{old}").stat().st_uid != 0
        send_signal([old], signal.SIGKILL)
        wait_until("a new process", lambda: postmaster_of(primary) not in ([], [old]))
        assert all("12345" in query(node, PARALLEL) for node in mesh.nodes)
