"""Nodes that are not trusted: they hold sealed pieces of files for the others, and know nothing."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from daemon.client import Client
from daemon.cluster.membership import load_mesh_file
from daemon.config.home import Home
from tests.e2e import strace
from tests.e2e.canaries import found_in, found_in_memory, found_on_disk
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.wiretap import wiretap


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


CONTENT = "the heron stands in the reeds at 4f1b"
WORDS = {
    "content": CONTENT,
    "key": "herons-by-the-pond-77c0",
    "bucket": "quiet-reeds-5d2e",
    "type": "text/x-heron-91ab",
}


def start_eager(mesh: Cluster) -> Daemon:
    """One trusted node that sees to its guests all the time, not every ten minutes."""
    home = mesh.folder / "n1"
    home.mkdir(mode=0o700)
    (home / "freecloud.toml").write_text("[limits]\nuntrusted_audit_interval_s = 1\n")
    (first,) = mesh.start(1)
    return first


def add_guest(mesh: Cluster, name: str = "guest") -> Daemon:
    """One more node, by an invite for those that are not trusted."""
    invited = mesh.nodes[0].run("invite", "--untrusted")
    assert invited.status == 0, invited.err
    node = Daemon(name, mesh.nodes[0].home.parent / name)
    done = node.join(invited.out.strip())
    assert done.status == 0, done.err
    mesh.nodes.append(node)
    return node


def seen_by(node: Daemon, name: str) -> dict[str, Any]:
    row: dict[str, Any] = node.client.get(f"/v1/nodes/{name}")
    return row


def lets_in(guest: Daemon) -> set[str]:
    """Who may ask it for what it holds, as it has written it down."""
    known = load_mesh_file(Home(guest.home))
    assert known is not None
    return {member.node_id for member in known.members if member.trusted}


def test_it_joins_comes_back_and_goes_and_has_no_part_in_the_mesh(mesh: Cluster) -> None:
    first, second = mesh.start(2)
    guest = add_guest(mesh)
    for node in (first, second):
        wait_until("it is seen", lambda node=node: seen_by(node, "guest")["state"] == "alive")
        assert (seen_by(node, "guest")["trusted"], seen_by(node, "guest")["role"]) == (False, "guest")
    home = Home(guest.home)
    assert not [path for part in (home.log, home.snapshots, home.parts) for path in part.iterdir()]
    assert guest.listens() == {("tcp", int(guest.addresses["mesh"].rpartition(":")[2]))}
    assert "untrusted" in guest.run("status").err
    # A node may have seen it through the other one, before it has a link of its own.
    wait_until("it has both links", lambda: "is connected to 2 trusted nodes" in guest.run("doctor").out)
    refused = guest.run("nodes", "list")
    assert (refused.status, "use a trusted node" in refused.err) == (4, True), refused

    guest.kill_daemon()
    wait_until("it is missed", lambda: seen_by(first, "guest")["state"] == "down")
    assert guest.up().status == 0
    wait_until("it is back", lambda: seen_by(first, "guest")["state"] == "alive")
    assert guest.run("down").status == 0
    assert guest.pid is None
    assert guest.up("--listen", "127.0.0.1:0").status == 0  # elsewhere
    wait_until(
        "where it is now is known", lambda: seen_by(second, "guest")["addresses"]["mesh"] == guest.addresses["mesh"]
    )

    assert first.run("nodes", "drain", "n2").status == 0
    assert second.run("down").status == 0
    assert first.run("nodes", "remove", "n2").status == 0
    wait_until("it lets in one fewer", lambda: lets_in(guest) == {first.status()["node"]["id"]})

    assert first.run("nodes", "remove", "guest").status == 0
    wait_until("it has heard of it", lambda: guest.pid is None)
    assert "removed from the mesh" in guest.up().err


@pytest.mark.nightly
def test_it_gives_back_what_all_others_have_lost_and_can_read_nothing_of_it(mesh: Cluster, tmp_path: Path) -> None:
    (first,) = mesh.start(1)
    assert first.run("storage", "mb", WORDS["bucket"]).status == 0
    content = (CONTENT + "\n").encode() * 100_000
    (tmp_path / "herons").write_bytes(content)
    path = f"/v1/buckets/{WORDS['bucket']}/{WORDS['key']}"
    with (tmp_path / "herons").open("rb") as file:
        first.client.send_file("PUT", path, file, kind=WORDS["type"])
    pieces = first.client.get("/v1/files")["pieces_here"]
    guest = add_guest(mesh)
    held = f"chunks: {pieces},"
    wait_until("it holds all of it", lambda: held in guest.status()["warnings"][0])

    assert guest.pid is not None and first.pid is not None
    assert found_on_disk(guest.home, WORDS) == set()
    assert found_in_memory(guest.pid, WORDS) == set()
    with closing(first.client.content("GET", path)) as reading:  # while somebody reads it there
        assert next(reading)
        assert found_in_memory(first.pid, WORDS) == set(WORDS), "the search finds what is there"

    first.destroy()
    shutil.rmtree(Home(first.home).chunks)
    assert first.up().status == 0
    assert b"".join(first.client.content("GET", path)) == content


@pytest.mark.nightly
def test_one_that_keeps_nothing_and_says_it_does_is_found_and_given_nothing_more(mesh: Cluster, tmp_path: Path) -> None:
    first = start_eager(mesh)
    guest = add_guest(mesh)
    guest.kill_daemon()
    strace.start((), guest.home, f"--home={guest.home}", module="tests.e2e.dishonest_node")
    (tmp_path / "photo").write_bytes(os.urandom(100_000))
    assert first.run("storage", "upload", str(tmp_path / "photo")).status == 0
    wait_until("it is found", lambda: seen_by(first, "guest")["state"] == "draining")
    assert "lied" in seen_by(first, "guest")["labels"]
    assert "failed a storage audit" in first.run("status").err
    told = first.run("events").out
    assert "guest failed a storage proof for a chunk that it claims to have" in told
    assert first.client.get("/v1/files")["on_guests"] == 0


@pytest.mark.nightly
def test_who_listens_on_the_wire_to_it_hears_nothing(mesh: Cluster, tmp_path: Path) -> None:
    first = start_eager(mesh)
    path = f"/v1/buckets/{WORDS['bucket']}/{WORDS['key']}"
    (tmp_path / "herons").write_bytes((CONTENT + "\n").encode() * 1000)
    try:
        with wiretap() as tap:
            guest = add_guest(mesh)
            assert first.run("storage", "mb", WORDS["bucket"]).status == 0
            with (tmp_path / "herons").open("rb") as file:
                first.client.send_file("PUT", path, file, kind=WORDS["type"])
            wait_until("it holds it", lambda: "chunks: 1," in guest.status()["warnings"][0])
            token = first.run("auth", "tokens", "create", "ci", "--scope", "data").out.strip()
            elsewhere = Client(tmp_path, node=f"http://{first.addresses['http']}", token=token)
            assert b"".join(elsewhere.content("GET", path))
            http = first.addresses["http"]
            wait_until("the search finds it", lambda: found_in(b"".join(tap.heard(http)), WORDS) == set(WORDS))
            sealed = [flow for node in mesh.nodes for flow in tap.heard(node.addresses["mesh"])]
    except PermissionError:
        pytest.skip("not allowed to listen on the wire")
    assert sum(map(len, sealed)) > 1000
    assert not any(found_in(flow, WORDS) for flow in sealed)


@pytest.mark.nightly
@pytest.mark.parametrize("way", [["drain", "guest", "--wait"], ["remove", "guest"]], ids=["drain", "remove"])
def test_what_it_alone_has_is_brought_back_before_it_goes(mesh: Cluster, tmp_path: Path, way: list[str]) -> None:
    first, content = start_eager(mesh), os.urandom(3 << 20)
    guest = add_guest(mesh)
    (tmp_path / "novel").write_bytes(content)
    assert first.run("storage", "upload", str(tmp_path / "novel")).status == 0
    wait_until("it has all", lambda: (told := first.client.get("/v1/files"))["on_guests"] == told["pieces_here"])
    first.kill_daemon()
    shutil.rmtree(first.home / "chunks")
    assert first.up().status == 0
    wait_until("it is seen again", lambda: seen_by(first, "guest")["state"] == "alive")
    assert first.run("nodes", *way).status == 0
    guest.destroy()
    assert b"".join(first.client.content("GET", "/v1/buckets/files/novel")) == content
