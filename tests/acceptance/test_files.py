"""Files survive any node: put in through one, read through another, and whole again after a loss."""

from __future__ import annotations

import http.client
import json
import os
import random
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from mesh.errors import DamagedError
from storage.index.content import unpack_refs
from tests.acceptance.test_secrets_stay_secret import forms, found_in_files
from tests.e2e.canaries import found_in, found_on_disk
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.opened_home import OpenedHome

SETTINGS = "[limits]\nfiles_repair_after_s = 2\n"
CHUNKS = 4
"""Of the folder below: the largest file has them, all others are empty or lie in the index."""

CANARY = "the heron stands in the reeds at 4f1b"
WORDS = {"contents": CANARY, "bucket": "bittern-7c2e91", "key": "egret-5d03ab", "metadata": "ibis-e86f14"}


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        for number in range(1, 5):
            home = folder / f"n{number}"
            home.mkdir(mode=0o700, parents=True)
            (home / "freecloud.toml").write_text(SETTINGS)
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def make_folder(folder: Path) -> Path:
    """Files as people have them: empty and larger than a chunk, equal ones, names of every kind."""
    rng = random.Random(1)
    for name, content in {
        "empty": b"",
        "notes.txt": (CANARY + "\n").encode() * 100,
        "photo.jpg": rng.randbytes(3 * 1024 * 1024 + 17),
        "again/photo.jpg": rng.randbytes(10),
        "with space & ü/emoji 👩‍👩‍👧.md": b"# hello",
        "deep/er/still/100%.txt": b"per cent",
    }.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return folder


def same(one: Path, other: Path) -> bool:
    """Whether two folders hold the same files with the same bytes."""

    def files(top: Path) -> dict[Path, bytes]:
        return {path.relative_to(top): path.read_bytes() for path in top.rglob("*") if path.is_file()}

    return files(one) == files(other) != {}


def pieces(nodes: list[Daemon]) -> int:
    return sum(node.client.get("/v1/files")["pieces_here"] for node in nodes)


def test_a_folder_survives_a_holder_and_is_whole_again(mesh: Cluster, tmp_path: Path) -> None:
    nodes = mesh.start(4)
    source = make_folder(tmp_path / "mine")
    done = nodes[0].run("storage", "upload", str(source))
    assert done.status == 0, done.err
    assert len(done.out.splitlines()) == 6
    wait_until("three copies of each", lambda: pieces(nodes) == 3 * CHUNKS)
    for node in nodes:
        assert not found_in_files(node.home, forms(CANARY.encode())), f"{node.name} holds what is in the files"

    lost = next(node for node in nodes[1:] if pieces([node]))  # by chance, one of the four may hold nothing
    rest = [node for node in nodes if node is not lost]
    lost.destroy()
    got = rest[1].run("storage", "download", "mine", "--to", str(tmp_path / "back"))
    assert got.status == 0, got.err
    assert same(source, tmp_path / "back" / "mine")

    # What the lost one had is made anew on those that are left.
    wait_until("three copies of each again", lambda: pieces(rest) == 3 * CHUNKS)
    wait_until("another voter in its place", lambda: lost.name not in rest[0].status()["quorum"]["voters"])
    shutil.rmtree(tmp_path / "back")
    nodes[0].destroy()
    got = nodes[3].run("storage", "download", "mine", "--to", str(tmp_path / "back"))
    assert got.status == 0, got.err
    assert same(source, tmp_path / "back" / "mine")


@pytest.mark.nightly
def test_a_node_that_was_drained_takes_nothing_with_it(mesh: Cluster, tmp_path: Path) -> None:
    *staying, leaving = nodes = mesh.start(4)

    def is_laid_out() -> bool:
        status = nodes[0].client.get("/v1/files")
        return len(status["holders"]) == len(nodes) and not status["moving"]

    # A drain waits for only two copies of a chunk that a node stores in place of its holders.
    wait_until("each node holds partitions", is_laid_out)
    source = make_folder(tmp_path / "mine")
    assert nodes[0].run("storage", "upload", str(source)).status == 0
    wait_until("three copies of each", lambda: pieces(nodes) == 3 * CHUNKS)
    drained = staying[0].run("nodes", "drain", leaving.name, "--wait")
    assert (drained.status, "is empty" in drained.out) == (0, True), drained.err
    assert pieces(staying) == 3 * CHUNKS
    leaving.destroy()
    assert staying[0].run("nodes", "remove", leaving.name).status == 0
    got = staying[1].run("storage", "download", "mine", "--to", str(tmp_path / "back"))
    assert got.status == 0, got.err
    assert same(source, tmp_path / "back" / "mine")


def test_wrong_use_is_answered_with_the_right_word(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.start(2)
    (tmp_path / "a").write_bytes(os.urandom(10))
    (tmp_path / "large").write_bytes(os.urandom(1025))
    assert first.run("storage", "upload", str(tmp_path / "a")).status == 0
    for words, status, told in (
        (("cat", "b"), 3, "no object 'b' in files"),
        (("cat", "a", "--bucket", "nowhere"), 3, "no bucket 'nowhere'"),
        (("rm", "b"), 3, "no object 'b'"),
        (("mb", "Big_Name"), 2, "invalid bucket name"),
        (("mb", "files"), 1, "bucket files already exists"),
        (("rb", "files"), 1, "it contains 1 object"),
        (("upload", str(tmp_path / "none")), 2, "no such file"),
        (("download", "b"), 3, "no object 'b'"),
        (("mb", "small", "--quota", "much"), 2, "invalid size"),
        (("mb", "small", "--quota", "1Ki"), 0, "is ready"),
        (("upload", str(tmp_path / "large"), "--bucket", "small"), 1, "its quota is 1 KiB"),
        (("quota", "small", "2Ki"), 0, "quota of 2Ki"),
        (("upload", str(tmp_path / "large"), "--bucket", "small"), 0, ""),
        (("rm", "large", "--bucket", "small"), 0, ""),
        (("rb", "small"), 0, ""),
    ):
        done = second.run("storage", *words)
        assert done.status == status, (words, done)
        assert told in done.err, (words, done.err)
    assert second.run("storage", "rm", "a").status == 0
    assert first.run("storage", "ls").out == ""
    assert first.run("storage", "rb", "files").status == 0
    assert second.run("storage", "buckets").out == ""


def test_two_folders_are_kept_the_same_by_what_differs(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.start(2)
    here, there = make_folder(tmp_path / "mine"), tmp_path / "theirs"

    def signs(node: Daemon, *words: str) -> list[str]:
        done = node.run("storage", "sync", *words, "--prefix", "mine")
        assert done.status == 0, done.err
        return [line[0] for line in done.out.splitlines()]

    assert signs(first, str(here), "--dry-run") == ["+"] * 6
    assert signs(first, str(here)) == ["+"] * 6
    assert signs(first, str(here)) == []
    there.mkdir()
    (there / "only here").write_text("x")
    assert signs(second, str(there), "--down") == ["+"] * 6
    assert signs(second, str(there), "--down", "--delete", "--yes") == ["-"]
    assert same(here, there)

    (there / "notes.txt").write_text("changed, and of another length")
    content = bytearray((there / "photo.jpg").read_bytes())
    content[1_500_000] ^= 1  # nothing but the bytes tells
    (there / "photo.jpg").write_bytes(content)
    (there / "empty").unlink()
    assert signs(second, str(there), "--delete") == ["~", "~", "-"]
    assert signs(first, str(here), "--down", "--delete") == ["~", "~", "-"]
    assert same(here, there)


def test_a_link_opens_one_object_without_a_token_until_it_expires(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.start(2)
    for name in ("shown", "hidden"):
        (tmp_path / name).write_text(name)
    assert first.run("storage", "upload", str(tmp_path / "shown"), str(tmp_path / "hidden")).status == 0

    def opened(node: Daemon, link: str) -> tuple[int, bytes]:
        connection = http.client.HTTPConnection(node.addresses["http"], timeout=20)
        try:
            connection.request("GET", link, headers={"Host": "files.example.org"})
            answer = connection.getresponse()
            return answer.status, answer.read()
        finally:
            connection.close()

    url = first.run("storage", "share", "shown", "--expires", "1h").out.strip()
    link = "/" + url.split("/", 3)[3]
    assert [opened(node, link) for node in (first, second)] == [(200, b"shown")] * 2
    for altered in (
        link.replace("shown", "hidden"),
        link.replace("until=1", "until=2"),
        link[:-1] + ("0" if link[-1] != "0" else "1"),
        link.partition("?")[0],
        link.replace("/files/", "/others/"),
    ):
        status, said = opened(second, altered)
        assert (status, json.loads(said)["code"]) == (403, "share.altered"), altered
    short = first.run("storage", "share", "shown", "--expires", "1s").out.strip()
    ended = wait_until("it to expire", lambda: (told := opened(first, "/" + short.split("/", 3)[3]))[0] == 403 and told)
    assert json.loads(ended[1])["code"] == "share.expired"


def leave_canaries(node: Daemon) -> None:
    """One small object, a link to it, and requests about it that fail."""
    token = node.client.post("/v1/tokens", {"name": "canaries", "scopes": ["data"], "life_ms": 600_000})["token"]
    fields = {"Authorization": f"Bearer {token}", "Content-Disposition": WORDS["metadata"]}

    def status(method: str, path: str, body: str = "") -> int:
        with closing(http.client.HTTPConnection(node.addresses["http"], timeout=20)) as connection:
            connection.request(method, path, body, fields)
            return connection.getresponse().status

    bucket = f"/v1/buckets/{WORDS['bucket']}"
    place = f"{bucket}/{WORDS['key']}"
    assert (status("PUT", f"{bucket}?quota_bytes=50"), status("PUT", place, CANARY)) == (200, 200)
    share = node.client.post("/v1/shares", {"bucket": WORDS["bucket"], "key": WORDS["key"], "life_ms": 600_000})
    link = "/" + share["url"].split("/", 3)[3]
    assert [status("GET", path) for path in (link, link + "0", place + "0", place + "?x")] == [200, 403, 404, 400]
    assert (status("PUT", place, CANARY * 2), status("DELETE", bucket), status("POST", place)) == (507, 409, 405)


@pytest.mark.nightly
def test_a_removed_nodes_keys_open_nothing_that_is_written_after(mesh: Cluster, tmp_path: Path) -> None:
    """Whoever has its home is given all that another node holds, too: the index, and every piece."""
    *staying, gone = nodes = mesh.start(4)
    before, after = b"before" * 2000, b"after" * 2000  # too large for the index
    (tmp_path / "before").write_bytes(before)
    (tmp_path / "after").write_bytes(after)
    assert staying[0].run("storage", "upload", str(tmp_path / "before")).status == 0
    leave_canaries(staying[0])
    wait_until("each to know the bucket", lambda: all("files" in node.run("storage", "buckets").out for node in nodes))
    gone.kill_daemon()
    assert staying[0].run("nodes", "remove", gone.name).status == 0
    done = staying[1].run("storage", "upload", str(tmp_path / "after"))
    assert done.status == 0, done.err
    robbed = staying[2]
    wait_until("both to be there", lambda: robbed.client.get("/v1/files")["pieces_here"] == 2)
    wait_until("its index to have both", lambda: "after" in robbed.run("storage", "ls").out)
    robbed.kill_daemon()

    with closing(OpenedHome(gone.home)) as thief, closing(OpenedHome(robbed.home)) as prey:

        def read(key: str, reader: OpenedHome) -> set[bytes]:
            """What each key of the reader's makes of the object."""
            (ref,) = unpack_refs(prey.find("files", key).content.refs)
            found = set()
            for each in reader.bucket_keys("files"):
                with suppress(DamagedError):
                    found.add(each.cipher().decrypt(ref, prey.chunks.get(ref.name)))
            return found

        assert (read("before", thief), read("after", thief)) == ({before}, set())
        assert (read("before", prey), read("after", prey)) == ({before}, {after})

    # What it could read is sealed anew when somebody asks for it.
    assert robbed.up().status == 0
    wait_until("two to be old", lambda: all(node.client.get("/v1/files")["under_old_keys"] == 2 for node in staying))
    assert "re-encrypting 2 objects" in robbed.run("storage", "rekey").err
    wait_until("nothing to be old", lambda: not any(node.client.get("/v1/files")["under_old_keys"] for node in staying))
    assert [staying[1].run("storage", "cat", name).out.encode() for name in ("before", "after")] == [before, after]

    # Whoever finds a disk, or may only read events, learns nothing of all that was done.
    assert robbed.run("storage", "expire", WORDS["bucket"], "--prefix", WORDS["key"], "--after", "1s").status == 0
    events = wait_until("it to expire", lambda: "have expired" in (told := robbed.run("events").out) and told)
    (bucket,) = robbed.client.get("/v1/buckets", name=WORDS["bucket"])["buckets"]
    assert bucket["id"] in events and bucket["id"] in robbed.run("storage", "buckets").out
    assert found_in(events.encode(), WORDS) == set()
    for node in staying:
        node.kill_daemon()
    assert [found_on_disk(node.home, WORDS) for node in nodes] == [set()] * 4
    assert found_on_disk(robbed.home, {"event": "have expired"}), "the log is among what was searched"
