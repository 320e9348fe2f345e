"""What objects were can be had again, through any node, and is gone only when somebody says so."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from storage.index.content import INLINE_OBJECT_BYTES_MAX
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until

STRANGE = "draft 100%/ü?version=1#👩‍👩‍👧.md"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def storage(node: Daemon, *words: str, status: int = 0) -> str:
    """What the command says, on stdout and else."""
    done = node.run("storage", *words)
    assert done.status == status, (words, done)
    return (done.out + done.err).rstrip(" ")


def versions(node: Daemon, key: str) -> list[tuple[str, bool]]:
    """Of an object: each by its name, and whether it has contents."""
    found = node.client.get("/v1/versions/files", prefix=key)["versions"]
    return [(each["version"], each["size_bytes"] is not None) for each in found if each["key"] == key]


def test_what_was_written_over_or_removed_can_be_had_again(mesh: Cluster, tmp_path: Path) -> None:
    first, second, third = nodes = mesh.start(3)
    folder, draft = tmp_path / "mine", tmp_path / "mine" / STRANGE
    draft.parent.mkdir(parents=True)
    key = f"mine/{STRANGE}"

    def write(text: str) -> None:
        draft.write_text(text.ljust(INLINE_OBJECT_BYTES_MAX + 1))  # else it would be in the index, and in no piece
        storage(first, "upload", str(folder))

    write("before any were kept")
    storage(second, "versioning", "files", "on")
    write("one")
    write("two")
    storage(third, "rm", key)
    assert "no object" in storage(first, "cat", key, status=3)
    (removed, has_contents), (two, _), (one, _), (null, _) = versions(second, key)
    assert (has_contents, null) == (False, "null")
    assert [storage(first, "cat", key, "--version", each) for each in (two, one, null)] == [
        "two",
        "one",
        "before any were kept",
    ]
    assert "has no contents" in storage(first, "cat", key, "--version", removed, status=2)
    assert "no such version" in storage(first, "cat", key, "--version", "0123456789ab", status=3)
    assert "invalid version id" in storage(first, "cat", key, "--version", "newest", status=2)

    # Whoever removes the removal has the object back; whoever restores an older one has that.
    storage(first, "rm", key, "--version", removed)
    assert storage(second, "cat", key) == "two"
    storage(second, "restore", key, "--version", one)
    assert storage(third, "cat", key) == "one"
    assert len(versions(third, key)) == 4
    told = storage(third, "versions", "mine")
    assert [line.split()[-1] == "current" for line in told.splitlines()] == [False, True, False, False, False]

    # One dies; what old versions need has been kept as well as all else.
    wait_until("three copies of each", lambda: all(node.client.get("/v1/files")["pieces_here"] == 3 for node in nodes))
    second.destroy()
    assert storage(third, "cat", key, "--version", two) == "two"


def test_what_was_to_go_by_itself_is_gone_everywhere(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.start(2)
    (tmp_path / "logs").mkdir()
    for name in ("1", "2"):
        (tmp_path / "logs" / name).write_text(name)
    (tmp_path / "kept").write_text("kept")
    storage(first, "upload", str(tmp_path / "logs"), str(tmp_path / "kept"))
    time.sleep(1.1)  # no event: what has to pass is the objects' time
    storage(second, "expire", "files", "--prefix", "logs/", "--after", "1s")
    wait_until("both to be gone", lambda: storage(first, "ls", "-r").count("\n") == 2)
    wait_until("the event", lambda: "have expired" in second.run("events").out)
    storage(second, "expire", "files", "--keep", "2")
    (bucket,) = first.client.get("/v1/buckets")["buckets"]
    assert [(each["prefix"], each["after_s"], each["old_after_s"]) for each in bucket["expiry"]] == [
        ("logs/", 1, None),
        ("", None, 0),
    ]
    storage(first, "expire", "files", "--prefix", "logs/", "--off")
    (bucket,) = first.client.get("/v1/buckets")["buckets"]
    assert [each["prefix"] for each in bucket["expiry"]] == [""]
    assert "old versions to keep must be 0 to 100" in storage(first, "expire", "files", "--keep", "101", status=2)


def test_a_bucket_goes_only_with_all_that_its_objects_were(mesh: Cluster, tmp_path: Path) -> None:
    (node,) = mesh.start(1)
    storage(node, "mb", "files", "--quota", "20")
    storage(node, "versioning", "files", "on")
    for content in ("12345678", "23456789"):  # the same bytes would not be sent again
        (tmp_path / "a").write_text(content)
        storage(node, "upload", str(tmp_path / "a"))
    (newest, _), (old, _) = versions(node, "a")
    (tmp_path / "a").write_text("34567890")
    assert "its quota is 20 bytes" in storage(node, "upload", str(tmp_path / "a"), status=1)
    assert "its quota is 20 bytes" in storage(node, "restore", "a", "--version", old, status=1)
    storage(node, "versioning", "files", "off")
    storage(node, "rm", "a")
    assert "3 old versions" in storage(node, "rb", "files", status=1)
    assert storage(node, "ls") == "no objects found\n"
    storage(node, "rm", "a", "--version", newest)
    storage(node, "rm", "a", "--all-versions")
    assert "no current or old version" in storage(node, "rm", "a", "--all-versions", status=3)
    storage(node, "rb", "files")
    assert "no bucket" in storage(node, "versions", status=3)
