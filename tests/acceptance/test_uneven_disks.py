"""Files on real nodes whose disks differ in size."""

from __future__ import annotations

import hashlib
import io
import random
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from storage.chunks.lazy_store import RESERVE_BYTES
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.mounts import can_mount, small_disk
from tests.e2e.s3 import create_key, s3_client

pytestmark = [pytest.mark.root, pytest.mark.deadline(900)]

MB, GB = 10**6, 10**9
SMALL = 480 * MB
"""A disk with room for about 145 MB of chunks."""


@contextmanager
def mesh_on(folder: Path, sizes: Sequence[int], *, running: int) -> Iterator[Cluster]:
    """Mount a disk for each node, and start the first nodes."""
    if not can_mount(folder / "probe"):
        pytest.skip("mounting small disks needs root")
    with ExitStack() as stack:
        for number, size_bytes in enumerate(sizes, 1):
            stack.enter_context(small_disk(folder / f"n{number}", size_bytes))
        mesh = stack.enter_context(cluster(folder))
        mesh.start(running)
        wait_until("the layout is complete", lambda: is_laid_out(mesh))
        yield mesh


def is_laid_out(mesh: Cluster) -> bool:
    status = files_status(mesh.nodes[0])
    return len(status["holders"]) == len(mesh.nodes) and not status["moving"]


def files_status(node: Daemon) -> Any:
    return node.client.get("/v1/files")


def content_of(key: str, size_bytes: int) -> bytes:
    return random.Random(key).randbytes(size_bytes)


def upload(node: Daemon, bucket: str, key: str, size_bytes: int) -> Done:
    (path := node.home.parent / key).write_bytes(content_of(key, size_bytes))
    done = node.run("storage", "upload", "--bucket", bucket, str(path))
    path.unlink()
    return done


def succeeds(done: Done) -> Done:
    assert done.status == 0, done.err
    return done


def wait_for_warning(node: Daemon, text: str) -> None:
    wait_until(f"status says {text!r}", lambda: any(text in each for each in node.status()["warnings"]), limit_s=120)


def check_copies(node: Daemon) -> Any:
    return succeeds(node.run("storage", "check", "--json")).json


def check_nodes_work(mesh: Cluster) -> None:
    for number, node in enumerate(mesh.nodes):
        assert shutil.disk_usage(node.home).free > RESERVE_BYTES
        succeeds(node.run("db", "query", f"CREATE TABLE notes{number} AS SELECT 1 AS id"))
        assert not [each for each in node.status()["warnings"] if not each.startswith("some files have only")]


@pytest.mark.parametrize(
    ("small", "large", "file_bytes"),
    [
        pytest.param(SMALL, 2 * GB, 18 * MB, id="small"),
        pytest.param(GB, 10 * GB, 100 * MB, id="full", marks=pytest.mark.nightly),
    ],
)
def test_two_small_disks_and_a_large_one(tmp_path: Path, small: int, large: int, file_bytes: int) -> None:
    with mesh_on(tmp_path, (small, small, large), running=3) as mesh:
        first, second, third = mesh.nodes
        for bucket in ("photos", "films"):
            succeeds(first.run("storage", "mb", bucket))
        s3 = s3_client(second, create_key(first, "photos", "films"))
        succeeds(upload(first, "photos", "photo0", 6 * file_bytes))
        s3.upload_fileobj(io.BytesIO(content_of("photo1", 6 * file_bytes)), "photos", "photo1")
        wait_for_warning(first, "some files have only two copies, because there is no room for more on n1, n2")
        assert check_copies(first)["single"] == 0
        assert first.status()["tolerance"]["can_lose"] == ["n1", "n2", "n3"]

        refused = upload(third, "films", "film0", 6 * file_bytes)
        assert refused.status != 0 and "freecloud storage min-copies films 1" in refused.err
        with pytest.raises(ClientError, match=r"InsufficientStorage.*min-copies films 1"):
            s3.put_object(Bucket="films", Key="film0", Body=content_of("film0", 6 * file_bytes))
        succeeds(first.run("storage", "min-copies", "films", "1"))
        for number in range(1, 4):
            succeeds(upload(mesh.nodes[number - 1], "films", f"film{number}", 7 * file_bytes))
        s3.upload_fileobj(io.BytesIO(content_of("film4", 7 * file_bytes)), "films", "film4")

        wait_for_warning(first, "some files have only one copy, on n3")
        tolerance = first.status()["tolerance"]
        assert (tolerance["can_lose"], tolerance["files_need"]) == (["n1", "n2"], ["n3"])
        assert "only copy" in str(third.client.get("/v1/daemon/can-stop")["costs"])
        assert files_status(first)["missing"] == 0
        assert "files rely on it until it is drained" in first.run("nodes", "remove", "n3").err
        check_nodes_work(mesh)
        for bucket, key, files in (("photos", "photo0", 6), ("photos", "photo1", 6), ("films", "film1", 7)):
            digest = hashlib.file_digest(s3.get_object(Bucket=bucket, Key=key)["Body"], "md5").digest()
            assert digest == hashlib.md5(content_of(key, files * file_bytes), usedforsecurity=False).digest()


@pytest.mark.nightly
def test_required_copies_displace_optional_ones_and_new_room_is_used(tmp_path: Path) -> None:
    with mesh_on(tmp_path, (SMALL, 2 * GB, 2 * GB), running=2) as mesh:
        small, large = mesh.nodes
        for bucket in ("photos", "films"):
            succeeds(small.run("storage", "mb", bucket))
        succeeds(small.run("storage", "min-copies", "films", "1"))
        succeeds(upload(small, "films", "film", 200 * MB))
        assert shutil.disk_usage(small.home).free < RESERVE_BYTES + 70 * MB, "the film has second copies where they fit"
        succeeds(upload(large, "photos", "photo", 100 * MB))
        assert "min-copies photos 1" in upload(large, "photos", "too-much", 70 * MB).err
        wait_for_warning(small, "some files have only one copy, on n2")

        mesh.add()
        wait_until("every chunk has two copies", lambda: check_copies(small)["single"] == 0, limit_s=180)
        wait_until("no node is needed", lambda: not small.status()["tolerance"]["files_need"], limit_s=180)
        succeeds(small.run("storage", "rm", "--bucket", "films", "film"))
        succeeds(small.run("storage", "rm", "--bucket", "photos", "photo"))
        succeeds(upload(large, "photos", "last", 60 * MB))
        wait_until("every chunk has three copies", lambda: check_copies(small)["short"] == 0, limit_s=240)
        wait_until("the warnings are gone", lambda: not small.status()["warnings"], limit_s=180)


@pytest.mark.nightly
def test_a_backup_keeps_the_buckets_that_allow_one_copy(tmp_path: Path) -> None:
    archive, passphrase = str(tmp_path / "mesh.backup"), {"FREECLOUD_BACKUP_PASSPHRASE": "correct horse battery staple"}
    with cluster(tmp_path / "old") as old, cluster(tmp_path / "new") as new:
        old.environment = new.environment = passphrase
        (source,), (target,) = old.start(1), new.start(1)
        succeeds(source.run("storage", "mb", "films"))
        for bucket in ("films", "_volumes"):
            succeeds(source.run("storage", "min-copies", bucket, "1"))
        succeeds(source.run("backup", "create", archive))
        succeeds(target.run("backup", "restore", archive))
        assert files_status(target)["one_copy_buckets"] == ["_volumes", "films"]
