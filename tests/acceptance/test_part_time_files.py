"""Files in a mesh with a part-time node: nothing waits for it, and it can bring back what it has seen."""

from __future__ import annotations

import io
import random
import signal
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from consensus.layout.table import PARTITIONS
from daemon.files.object_paths import path_of
from tests.e2e import mounts
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.contending_clients import HASTY
from tests.e2e.s3 import create_key, s3_client

MIB = 1 << 20


class Objects:
    """The objects that a test has stored in the bucket `photos`, which it creates."""

    def __init__(self, node: Daemon) -> None:
        self.contents: dict[str, bytes] = {}
        self._rng = random.Random(1)
        ok(node, "storage", "mb", "photos")

    def put(self, node: Daemon, key: str, size_bytes: int = 200_000) -> None:
        self.contents[key] = self._rng.randbytes(size_bytes)
        node.client.send_file("PUT", path_of("photos", key), io.BytesIO(self.contents[key]), timeout=60)

    def delete(self, node: Daemon, key: str) -> None:
        node.client.delete(path_of("photos", key))
        del self.contents[key]

    def check(self, node: Daemon, query: str = "") -> None:
        for key, content in self.contents.items():
            assert b"".join(node.client.content("GET", path_of("photos", key) + query)) == content, key


def ok(node: Daemon, *words: str) -> str:
    done = node.run(*words)
    assert done.status == 0, done.err
    return done.out


@contextmanager
def suspended(node: Daemon) -> Iterator[None]:
    node.signal_daemon(signal.SIGSTOP)
    try:
        yield
    finally:
        if node.pid is not None:
            node.signal_daemon(signal.SIGCONT)


def files(node: Daemon) -> dict[str, Any]:
    status: dict[str, Any] = node.client.get("/v1/files")
    return status


def holders(node: Daemon) -> dict[str, int]:
    return {each["node"]: each["partitions"] for each in files(node)["holders"]}


def wait_mirrored(node: Daemon) -> None:
    wait_until("the part-time node has every file", lambda: files(node)["part_time"][0]["missing_chunks"] == 0)


def server_and_laptop(mesh: Cluster) -> tuple[Daemon, Daemon]:
    server, laptop = mesh.add(), mesh.add("--part-time")
    wait_until("both see each other", lambda: mesh.alive(server) == mesh.alive(laptop) == 2)
    return server, laptop


def recover(laptop: Daemon) -> None:
    mesh_id = laptop.status()["mesh"]["id"]
    wait_until("the laptop knows no leader", lambda: laptop.status()["quorum"]["leader"] is None)
    ok(laptop, "recover", "--yes", mesh_id)


def test_a_laptop_follows_the_files_and_delays_nothing_while_it_sleeps(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        server, laptop = server_and_laptop(mesh)
        objects = Objects(server)
        objects.put(server, "before")
        objects.put(laptop, "through the laptop", 2 * MIB + 1)
        assert files(server)["chunks_here"] == 4, "the server had the upload when it was acknowledged"
        wait_mirrored(server)
        with suspended(laptop):
            objects.put(server, "asleep")
            objects.put(server, "inline", 100)
            status = files(server)
            (lag,) = status["part_time"]
            assert (lag["node"], lag["missing_chunks"], bool(lag["synced_at"])) == (laptop.name, None, True)
            assert (holders(server), status["missing"], status["done_in_s"]) == ({server.name: PARTITIONS}, 0, 0)
            checked = server.run("storage", "check", "--json").json
            assert (checked["short"], checked["lost"], checked["silent"]) == (0, 0, [])
        wait_mirrored(server)
        assert files(laptop)["chunks_here"] == 5
        assert f"{laptop.name} has every file" in ok(server, "storage", "status")
        server.destroy()
        objects.check(laptop, "?stale=true")


@pytest.mark.nightly
def test_recovery_on_the_laptop_brings_back_every_file(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        server, laptop = server_and_laptop(mesh)
        objects = Objects(server)
        with suspended(laptop):
            objects.put(server, "with a chunk list", 66 * MIB)
            objects.put(server, "inline", 100)
        wait_mirrored(server)
        server.destroy()
        recover(laptop)
        objects.check(laptop)
        objects.put(laptop, "afterwards")
        ok(laptop, "storage", "check")
        ok(laptop, "nodes", "remove", server.name)
        objects.put(laptop, "alone")
        objects.check(laptop)
        wait_until("the laptop holds all", lambda: holders(laptop) == {laptop.name: PARTITIONS})


@pytest.mark.nightly
@pytest.mark.root
def test_a_laptop_with_a_full_disk_says_so_and_the_check_names_what_a_recovery_lost(tmp_path: Path) -> None:
    if not mounts.can_mount(tmp_path / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(tmp_path / "small", 320 * MIB) as small, cluster(tmp_path) as mesh:
        server, laptop = mesh.add(), Daemon("laptop", small / "laptop")
        mesh.nodes.append(laptop)
        assert laptop.join(mesh.token(), "--part-time").status == 0
        Objects(server).put(server, "only on the server")
        wait_until(
            "the laptop reports", lambda: "lacks 1 chunk because its disk is full" in ok(server, "storage", "status")
        )
        server.destroy()
        recover(laptop)
        checked = laptop.run("storage", "check", "--json")
        assert (checked.status, [each["key"] for each in checked.json["named"]]) == (1, ["only on the server"])
        assert "--force" in laptop.run("nodes", "remove", server.name).err


@pytest.mark.nightly
def test_garbage_is_collected_while_the_laptop_sleeps_and_it_can_be_removed_asleep(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        mesh.environment = HASTY
        server, laptop = server_and_laptop(mesh)
        objects = Objects(server)
        objects.put(server, "kept")
        objects.put(server, "deleted")
        wait_mirrored(server)
        with suspended(laptop):
            objects.delete(server, "deleted")
            ok(server, "storage", "purge-old", "--bucket", "photos", "/")
            wait_until("the server has collected", lambda: files(server)["chunks_here"] == 1, 90)
        wait_until("the laptop has collected", lambda: files(laptop)["chunks_here"] == 1)
        assert files(server)["chunks_here"] == 1
        with suspended(laptop):
            ok(server, "nodes", "remove", laptop.name)
        objects.check(server)


@pytest.mark.nightly
def test_roles_change_both_ways_without_loss(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        laptop = mesh.add()
        objects = Objects(laptop)
        objects.put(laptop, "from before the server", 5 * MIB)
        server = mesh.add()
        ok(laptop, "nodes", "set", laptop.name, "--part-time")
        assert (holders(server), files(server)["chunks_here"]) == ({server.name: PARTITIONS}, 5)
        with suspended(laptop):
            objects.put(server, "asleep")
            objects.check(server)
        wait_mirrored(server)
        assert files(laptop)["chunks_here"] == 6
        ok(server, "nodes", "set", laptop.name, "--always-on")
        wait_until("both hold all", lambda: holders(server) == {server.name: PARTITIONS, laptop.name: PARTITIONS})
        objects.put(server, "on both")
        assert files(laptop)["chunks_here"] == 7


@pytest.mark.nightly
def test_a_sleeping_holder_becomes_part_time(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        one, two, laptop = mesh.start(3)
        wait_until("all hold all", lambda: list(holders(one).values()) == [PARTITIONS] * 3)
        objects = Objects(one)
        objects.put(one, "before", 3 * MIB)
        with suspended(laptop):
            wait_until("a leader among the others", lambda: one.status()["quorum"]["leader"] in (one.name, two.name))
            ok(one, "nodes", "set", laptop.name, "--part-time")
            objects.put(two, "asleep")
            assert holders(one) == {one.name: PARTITIONS, two.name: PARTITIONS}
        wait_mirrored(one)
        objects.put(laptop, "through the laptop")
        assert [files(node)["chunks_here"] for node in (one, two, laptop)] == [5, 5, 5]
        objects.check(laptop)


@pytest.mark.nightly
def test_a_node_without_a_quorum_serves_public_and_shared_files(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        server, other = mesh.start(2)
        objects = Objects(server)
        objects.put(server, "logo")
        ok(server, "nodes", "main", "--wait-for-both")
        ok(server, "storage", "public", "photos")
        link = ok(server, "storage", "share", "logo", "--bucket", "photos").strip()
        signed = s3_client(server, create_key(server, "photos"), retries={"total_max_attempts": 1})

        def is_laid_out() -> bool:  # a later change of the layout would stay uncommitted, and might be a revocation
            files = server.client.get("/v1/files")
            return sum(each["partitions"] > 0 for each in files["holders"]) == 2 and not files["moving"]

        wait_until("both nodes hold the files", is_laid_out)
        mesh.wait_applied()
        with suspended(other):
            wait_until("the other node is down", lambda: mesh.alive(server) == 1)
            for url in (f"http://{server.addresses['s3']}/photos/logo", link):
                with urllib.request.urlopen(url, timeout=60) as response:  # noqa: S310
                    assert response.read() == objects.contents["logo"]
            found = signed.get_object(Bucket="photos", Key="logo")
            assert found["Body"].read() == objects.contents["logo"]
            for stale in (found, signed.list_objects_v2(Bucket="photos")):
                assert float(stale["ResponseMetadata"]["HTTPHeaders"]["freecloud-no-quorum-for"]) > 0
            with pytest.raises(ClientError, match=r"ServiceUnavailable.*cannot tell whether the object exists"):
                signed.get_object(Bucket="photos", Key="absent")
