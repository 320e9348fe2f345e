"""Removing files makes room for new ones on a full disk, and `storage status` shows what is still to be freed."""

import os

import pytest

from tests.acceptance.test_disk import folder
from tests.e2e import mounts
from tests.e2e.cluster import cluster, wait_until

__all__ = ["folder"]

MIB = 1 << 20


@pytest.mark.root
@pytest.mark.deadline(600)
def test_removing_files_from_a_full_disk_makes_room_and_keeps_the_other_files(folder):
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    (folder / "old").mkdir()
    for number in range(20):
        (folder / "old" / str(number)).write_bytes(os.urandom(4 * MIB))
    for name, size in (("kept", 2 * MIB), ("new", 16 * MIB)):
        (folder / name).write_bytes(os.urandom(size))
    with mounts.small_disk(folder / "small", 352 * MIB) as small, cluster(small) as mesh:
        (node,) = mesh.start(1)
        assert node.run("storage", "upload", str(folder / "kept")).status == 0
        filled = node.run("storage", "upload", str(folder / "old"))
        assert filled.status and "not enough space" in filled.err, filled
        assert node.run("storage", "rm", "--recursive", "old").status == 0
        # The collector rests for a multiple of each sweep's duration, so load makes this wait much longer.
        wait_until("the space is free", lambda: node.client.get("/v1/files")["bytes_here"] < 3 * MIB, limit_s=240)
        wait_until("an upload succeeds", lambda: node.run("storage", "upload", str(folder / "new")).status == 0)
        assert node.run("storage", "download", "kept", "new", "--to", str(folder / "back")).status == 0
        for name in ("kept", "new"):
            assert (folder / "back" / name).read_bytes() == (folder / name).read_bytes()


@pytest.mark.nightly
def test_status_shows_the_space_that_removed_files_still_take(folder):
    (folder / "big").write_bytes(os.urandom(3 * MIB))
    with cluster(folder) as mesh:
        (node,) = mesh.start(1)
        assert node.run("storage", "upload", str(folder / "big")).status == 0
        wait_until("nothing is pending", lambda: node.client.get("/v1/files")["pending_bytes"] == 0)
        assert node.run("storage", "rm", "big").status == 0
        assert node.run("storage", "purge-old", "big").status == 0
        wait_until("it is pending", lambda: "3.0 MiB of removed files" in node.run("storage", "status").out)


@pytest.mark.root
@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_old_copies_stay_while_there_is_room_and_give_way_to_new_files(folder):
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    for name, count in (("old", 25), ("new", 40)):
        (folder / name).mkdir()
        for number in range(count):
            (folder / name / str(number)).write_bytes(os.urandom(8 * MIB))
    with mounts.small_disk(folder / "small", 720 * MIB) as small, cluster(small) as mesh:
        (node,) = mesh.start(1)
        assert node.run("storage", "upload", str(folder / "old")).status == 0
        assert node.run("storage", "rm", "--recursive", "old").status == 0
        assert "would restore 25 files" in node.run("storage", "restore", "old", "--dry-run").err
        # The collector rests for a multiple of each sweep's duration, so under load an upload may wait in vain.
        wait_until("all fits", lambda: node.run("storage", "upload", str(folder / "new")).status == 0, limit_s=240)
        assert "deleted early for lack of room" in node.run("storage", "buckets").err
        assert any("not kept for 7 days" in each for each in node.status()["warnings"])
