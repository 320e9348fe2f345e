"""No acknowledged file is lost to a killed node, in a mesh of two machines, or in a power cut."""

from __future__ import annotations

import io
import json
import os
import random
import shutil
import signal
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from tests.e2e import contending_clients, mounts
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.file_clients import BUCKETS, Filer, kill_in_the_middle
from tests.e2e.partitions import agree

BUCKET = "books"


@pytest.fixture
def folder() -> Iterator[Path]:
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made.chmod(0o711)
    yield made
    shutil.rmtree(made, ignore_errors=True)


def set_to_work(stack: ExitStack, nodes: Sequence[Daemon], books: contending_clients.Books) -> list[Filer]:
    for bucket in (*BUCKETS, contending_clients.BUCKET):
        nodes[0].client.call("PUT", f"/v1/buckets/{bucket}")
    for number in range(2):
        stack.enter_context(contending_clients.Rival(number, nodes, books))
    return [stack.enter_context(Filer(number, nodes)) for number in range(2)]


@pytest.mark.nightly
def test_what_was_answered_is_there_and_linearizable_whoever_is_killed(folder: Path) -> None:
    """Ten kills; `python -m bench.files_durability --full` makes two hundred."""
    books, rng = contending_clients.Books(), random.Random(7)
    with cluster(folder) as mesh:
        mesh.environment = contending_clients.HASTY
        nodes = mesh.start(4)
        with ExitStack() as stack:
            filers = set_to_work(stack, nodes, books)
            for _ in range(10):
                kill_in_the_middle(rng.choice(nodes), filers)
            wait_until("pieces were thrown away meanwhile", lambda: contending_clients.collected(nodes))
            wait_until("all was tried", lambda: books.listings and books.answered("write", on_condition=True))
        wait_until("all to agree", lambda: agree(nodes))
        assert not [what for filer in filers for what in filer.wrong(nodes)]
        assert not books.wrong(nodes)


@pytest.mark.root
def test_a_power_cut_of_all_nodes_at_once_loses_no_file_that_was_acknowledged(folder: Path) -> None:
    if not mounts.PowerDisk.works():
        pytest.skip("needs root, loop devices and mkfs.ext4")
    books = contending_clients.Books()
    with ExitStack() as mounted:
        disks = [mounts.PowerDisk(folder / f"n{number}") for number in (1, 2, 3)]
        for disk in disks:
            mounted.callback(disk.remove)
            disk.make(1 << 30)
        nodes = mounted.enter_context(cluster(folder)).start(3)
        with ExitStack() as stack:
            filers = set_to_work(stack, nodes, books)
            wait_until("much was acknowledged", lambda: sum(filer.changes for filer in filers) >= 60)
            pids = [pid for node in nodes if (pid := node.pid) is not None]
            for disk in disks:
                disk.cut()
            for pid in pids:
                with suppress(ProcessLookupError):  # its disk failed, and it ended by itself
                    os.kill(pid, signal.SIGKILL)
        for disk in disks:
            disk.restore()
        for node in nodes:
            done = node.up()
            assert done.status == 0, done.err
        wait_until("all to agree", lambda: agree(nodes))
        assert not [what for filer in filers for what in filer.wrong(nodes)]
        assert not books.wrong(nodes)


@pytest.mark.nightly
def test_two_nodes_of_different_zones_go_for_good_at_once_and_all_has_three_copies_again(folder: Path) -> None:
    rng = random.Random(2)
    objects = {f"o{number}": rng.randbytes(rng.choice((20_000, 200_000))) for number in range(60)}
    with cluster(folder) as mesh:
        nodes = [add(mesh, zone) for zone in "aabbc"]
        first = nodes[0]
        wait_until("five voters", lambda: len(first.status()["quorum"]["voters"]) == len(nodes))
        wait_until("all hold their shares", lambda: is_at_rest(first, len(nodes)))
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        for key, content in objects.items():
            first.client.send_file("PUT", path_of(BUCKET, key), io.BytesIO(content))
        wait_until("three copies of each", lambda: pieces(nodes) == 3 * len(objects))

        lost, rest = [nodes[0], nodes[2]], [nodes[1], *nodes[3:]]
        for node in lost:
            node.signal_daemon(signal.SIGKILL)
        told = rest[0].run("storage", "status").out
        assert all(f"on {node.name}, which is not responding" in told for node in lost) and "unknown" in told
        for key, content in objects.items():
            assert b"".join(rng.choice(rest).client.content("GET", path_of(BUCKET, key))) == content
        wait_until("all of it on each", lambda: all(pieces([node]) == len(objects) for node in rest))
        wait_until("it is told to be done", lambda: is_at_rest(rest[0], len(rest)))


@pytest.mark.nightly
def test_nobody_is_removed_with_the_last_copies_and_what_has_none_is_named(folder: Path) -> None:
    content = random.Random(3).randbytes(3 << 20)
    with cluster(folder) as mesh:
        first, *others = nodes = mesh.start(3)
        wait_until("all hold their shares", lambda: is_at_rest(first, len(nodes)))
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        first.client.send_file("PUT", path_of(BUCKET, "novel"), io.BytesIO(content))
        wait_until("three copies", lambda: checked(first)["short"] == 0)
        lose_pieces(first)  # the layout still says that it has them
        wait_until("it sees the others again", lambda: mesh.alive(first) == len(nodes))
        assert checked(first)["lost"] == 0
        for node in others:
            done = first.run("nodes", "remove", node.name)
            assert done.status == 0, done.err
        assert b"".join(first.client.content("GET", path_of(BUCKET, "novel"))) == content

        lose_pieces(first)
        done = first.run("storage", "check")
        assert done.status == 1 and "novel" in done.out
        assert checked(first)["named"] == [{"bucket": BUCKET, "key": "novel", "version": None, "is_upload": False}]
        assert any("storage check" in warning for warning in first.status()["warnings"])
        first.client.send_file("PUT", path_of(BUCKET, "novel"), io.BytesIO(content))
        assert first.run("storage", "check").status == 0


@pytest.mark.nightly
def test_what_was_put_after_two_nodes_were_drained_stays_when_both_are_removed(folder: Path) -> None:
    content = random.Random(4).randbytes(3 << 20)
    with cluster(folder) as mesh:
        first, *others = nodes = mesh.start(3)
        wait_until("all hold their shares", lambda: is_at_rest(first, len(nodes)))
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        for flag in ("--wait", "--off"):
            assert [first.run("nodes", "drain", node.name, flag).status for node in others] == [0, 0]
        first.client.send_file("PUT", path_of(BUCKET, "novel"), io.BytesIO(content))
        wait_until("three copies", lambda: is_at_rest(first, len(nodes)) and checked(first)["short"] == 0)
        for file in first.home.glob("chunks/??/*"):
            file.unlink()
        for node in others:
            done = first.run("nodes", "remove", node.name)
            assert done.status == 0, done.err
        assert b"".join(first.client.content("GET", path_of(BUCKET, "novel"))) == content


@pytest.mark.nightly
def test_an_object_whose_end_is_gone_is_told_so_and_named_in_no_log(folder: Path) -> None:
    with cluster(folder) as mesh:
        (node,) = mesh.start(1)
        with pytest.raises(FreecloudError, match="cannot have a body"):
            node.client.send_file("PUT", f"/v1/buckets/{BUCKET}", io.BytesIO(b"its key was forgotten"))
        node.client.call("PUT", f"/v1/buckets/{BUCKET}")
        node.client.send_file("PUT", path_of(BUCKET, "novel"), io.BytesIO(random.Random(5).randbytes(41 << 19)))
        min(node.home.glob("chunks/??/*"), key=lambda file: file.stat().st_size).unlink()
        assert node.run("storage", "check", "--read").status == 1
        assert "1 unreadable object" in node.run("storage", "status").err
        done = node.run("storage", "download", "novel", "--bucket", BUCKET, "--to", str(folder))
        assert done.status == 5 and "ended early" in done.err, done.err
        log = (node.home / "daemon.log").read_text()
        assert "novel" not in log and BUCKET not in log


def checked(node: Daemon) -> Any:
    return json.loads(node.run("storage", "check", "--json").out)


def lose_pieces(node: Daemon) -> None:
    node.kill_daemon()
    shutil.rmtree(node.home / "chunks")
    assert node.up().status == 0


def add(mesh: Cluster, zone: str) -> Daemon:
    home = mesh.folder / f"n{len(mesh.nodes) + 1}"
    home.mkdir(mode=0o700)
    (home / "freecloud.toml").write_text("[limits]\nfiles_repair_after_s = 5\n")
    return mesh.add("--zone", zone)


def is_at_rest(node: Daemon, holders: int) -> bool:
    status = node.client.get("/v1/files")
    return (len(status["holders"]), status["moving"], status["missing"], status["done_in_s"]) == (holders, 0, 0, 0)


def pieces(nodes: Sequence[Daemon]) -> int:
    return sum(node.client.get("/v1/files")["pieces_here"] for node in nodes)
