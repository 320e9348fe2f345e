"""chmod, chown and touch on a state directory leave the node its vote."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.cluster import cluster

CHANGE = "chmod -R go-rw . && chown -R $(id -u) . && find . -exec touch -c {} +"


@pytest.mark.nightly
def test_a_lone_node_restarts_with_quorum_after_its_file_modes_and_times_changed() -> None:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            node = mesh.add()
            subprocess.run(["chmod", "go-rw", node.home / "place"], check=True)  # while it runs
            assert node.run("down").status == 0
            subprocess.run(CHANGE, shell=True, check=True, cwd=node.home)
            restarted = node.up()
            assert restarted.status == 0, restarted.err
            assert not [notice for notice in restarted.json["notices"] if "copied" in notice]
            assert node.run("db", "query", "CREATE TABLE t (n int)").status == 0
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.nightly
@pytest.mark.root
def test_a_file_system_without_birth_times_and_fallocate_tells_chown_from_a_restore(tmp_path: Path) -> None:
    if os.getuid() != 0 or not Path("/dev/loop-control").exists():
        pytest.skip("mounting a disk image needs root and loop devices")
    image = tmp_path / "ext3"
    subprocess.run(["mke2fs", "-q", "-t", "ext3", "-I", "128", image, "2G"], check=True, capture_output=True)
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder:
        subprocess.run(["mount", "-o", "loop", image, folder], check=True)
        try:
            with cluster(Path(folder)) as mesh:
                node = mesh.add()

                def is_a_copy_after(script: str) -> bool:
                    subprocess.run(script, shell=True, check=True, cwd=node.home)
                    return any("copied" in notice for notice in node.up().json["notices"])

                record = (node.home / "origin").read_bytes()
                assert node.run("down").status == 0
                assert (node.home / "origin").read_bytes() != record
                assert not is_a_copy_after("chmod -R go-rw . && chown -R 1 . && chown -R 0 .")
                assert node.run("db", "query", "CREATE TABLE t (n int)").status == 0
                node.kill_daemon()
                assert not is_a_copy_after("chmod -R go-rw .")
                node.kill_daemon()
                assert is_a_copy_after("cp -a . ../backup && cp -a ../backup/. . && chown -R 0 .")
        finally:
            subprocess.run(["umount", "--lazy", folder], check=True)
