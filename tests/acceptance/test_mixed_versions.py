"""Programs of different age in one mesh, and the way from one to the next: node by node, while it is used."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from storage.index.indexes import slot_of
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.groups import get, put
from tests.e2e.partitions import WHEREAMI
from tests.old_versions import BEFORE_FILES, BEFORE_GROUPS, BEFORE_VERSIONS, NoHistory, unpack
from tests.tiers import missing_data


def older(folder: Path, commit: str) -> dict[str, str]:
    """What makes a command, and the daemon that it starts, the program of this commit."""
    try:
        return unpack(folder, commit)
    except NoHistory as error:
        missing_data(str(error))


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def upgrade(node: Daemon) -> None:
    """As its owner does: end it, install the other program, start it."""
    node.destroy()
    node.environment = {}
    done = node.up()
    assert done.status == 0, done.err


@pytest.mark.nightly
def test_a_mesh_is_upgraded_node_by_node_and_can_do_more_when_all_are(mesh: Cluster, tmp_path: Path) -> None:
    mesh.environment = before = older(tmp_path / "older", BEFORE_FILES)
    nodes = mesh.start(3)
    assert nodes[0].run("deploy", "--manifest", str(WHEREAMI)).status == 0
    letter = tmp_path / "letter.txt"
    letter.write_text("dear heron")
    for number, node in enumerate(nodes):
        upgrade(node)
        wait_until("all see all", lambda: all(mesh.alive(each) == 3 for each in nodes))
        for each in nodes:
            done = each.run("secrets", "set", f"S{number}_{each.name}", stdin="x")
            assert done.status == 0, f"{each.name} with {number + 1} of the new ones: {done.err}"
        if node is not nodes[-1]:
            early = node.run("storage", "upload", str(letter))
            assert early.status == 4, early.out
            assert "too old" in early.err
    wait_until("all can do more", lambda: nodes[0].run("storage", "upload", str(letter)).status == 0)
    for node in nodes:
        assert node.run("storage", "cat", "letter.txt").out == "dear heron"
        assert len(node.client.get("/v1/secrets")["secrets"]) == 9
        assert node.get("whereami")[0] == 200

    nodes[2].destroy()
    nodes[2].environment = before
    back = nodes[2].up()
    assert back.status != 0, "it would have to skip what it cannot read"
    assert "upgrade" in back.err


@pytest.mark.nightly
def test_files_of_an_older_program_are_there_and_get_versions_when_all_know_them(mesh: Cluster, tmp_path: Path) -> None:
    mesh.environment = older(tmp_path / "older", BEFORE_VERSIONS)
    first, second = nodes = mesh.start(2)
    letter = tmp_path / "letter.txt"
    letter.write_text("dear")
    assert second.run("storage", "upload", str(letter)).status == 0
    upgrade(first)
    letter.write_text("dear heron")
    assert first.run("storage", "upload", str(letter)).status == 0
    early = first.run("storage", "versioning", "files", "on")
    assert early.status == 4, early.out
    assert "too old" in early.err
    upgrade(second)
    wait_until("all can do more", lambda: first.run("storage", "versioning", "files", "on").status == 0)
    letter.write_text("farewell")
    assert first.run("storage", "upload", str(letter)).status == 0
    for node in nodes:
        assert node.run("storage", "cat", "letter.txt").out == "farewell"
        assert node.run("storage", "cat", "letter.txt", "--version", "null").out == "dear heron"


@pytest.mark.nightly
def test_old_buckets_stay_in_the_ledger_and_new_ones_lie_in_groups(mesh: Cluster, tmp_path: Path) -> None:
    mesh.environment = older(tmp_path / "older", BEFORE_GROUPS)
    first, _, last = nodes = mesh.start(3)
    contents = {"small": b"heron", "large": b"heron" * 100_000}
    groups: dict[str, int] = {}

    def fill(bucket: str) -> None:
        for key, content in contents.items():
            put(first, bucket, key, content)

    def is_made_in_a_group() -> bool:
        first.client.call("PUT", "/v1/buckets/new")
        if not (group := first.client.get("/v1/buckets", name="new")["buckets"][0]["group"]):
            first.client.delete("/v1/buckets/new")
        return bool(group)

    last.environment = {}  # today's command, and a daemon that was not restarted yet
    assert last.run("storage", "upload", __file__).status == 0
    for node in nodes:
        groups[bucket := f"before-{node.name}"] = 0
        first.client.call("PUT", f"/v1/buckets/{bucket}")
        fill(bucket)
        upgrade(node)
        wait_until("all see all", lambda: all(mesh.alive(each) == 3 for each in nodes))
    wait_until("all can do more", is_made_in_a_group)
    fill("new")
    fill("files")
    groups |= {"new": slot_of("new"), "files": 0}
    for node in nodes:
        assert {each["name"]: each["group"] for each in node.client.get("/v1/buckets")["buckets"]} == groups
        assert all(get(node, bucket, key) == content for bucket in groups for key, content in contents.items())
