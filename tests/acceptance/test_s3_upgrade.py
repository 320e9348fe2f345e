"""S3, public buckets and remotes during and after a rolling upgrade from the released version."""

from __future__ import annotations

import hashlib
import io
import urllib.request
from pathlib import Path

import pytest

from daemon.config.home import Home
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.groups import get, put
from tests.e2e.s3 import create_key, endpoint_of, s3_client
from tests.tools import homes, s3_homes

pytestmark = pytest.mark.nightly

BUCKET = "files"
NEW_COMMANDS = (
    "keys create",
    "public files",
    f"cdn files --url {homes.CLOSED_ORIGIN}/files",
    f"remote add s3 --endpoint {homes.CLOSED_ORIGIN} --bucket copies --access-key-id ID",
)
LISTINGS = ("keys list", "public", "remote list", "uploads")


def wait_for_all(mesh: Cluster) -> None:
    wait_until("all nodes see each other", lambda: all(mesh.alive(node) == len(mesh.nodes) for node in mesh.nodes))
    mesh.wait_voters()


def check_refusals(new: Daemon, old: Daemon, folder: Path) -> None:
    """Check that the current CLI asks for an upgrade, through an upgraded node and through a released one."""
    (app := folder / "app").mkdir()
    (app / "app.yaml").write_text(s3_homes.MANIFEST)
    for words in (*(["storage", *line.split()] for line in NEW_COMMANDS), ["deploy", str(app)]):
        done = new.run(*words, stdin="secret")
        assert (done.status, "upgrade" in done.err, old.name in done.err) == (4, True, True), (words, done.err)
    for line in (*NEW_COMMANDS, *LISTINGS):
        done = freecloud("storage", *line.split(), home=old.home, stdin="secret")
        assert (done.status, "upgrade freecloud" in done.err) == (4, True), (line, done.err)
    for line in (*LISTINGS, "buckets", "status", "check"):
        assert (done := new.run("storage", *line.split())).status == 0, (line, done.err)
    for line in ("buckets", "status", "check", "ls"):
        assert (done := freecloud("storage", line, home=old.home)).status == 0, (line, done.err)
    assert [bucket["name"] for bucket in old.client.get("/v1/buckets")["buckets"]] == [BUCKET]


def test_files_work_during_an_upgrade_and_s3_uses_the_old_bucket_afterwards(tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as mesh:
        use_released_version(mesh, tmp_path)
        *new, old = mesh.start(3)
        mesh.wait_voters()
        old.client.call("PUT", f"/v1/buckets/{BUCKET}")
        written = dict(homes.FILES)
        for name, content in written.items():
            put(old, BUCKET, name, content)
        for node in new:
            upgrade(node)
            wait_for_all(mesh)

        for writer in mesh.nodes:
            written[writer.name] = writer.name.encode() + homes.noise(20_000)
            put(writer, BUCKET, writer.name, written[writer.name])
        for node in mesh.nodes:
            assert {name: get(node, BUCKET, name) for name in written} == written
        check_refusals(new[0], old, tmp_path)
        assert old.status()["refused"]["frame"] == 0

        upgrade(old)
        wait_for_all(mesh)
        key = wait_until("the feature level is raised", lambda: create_key(old, BUCKET))
        large = homes.noise(9 << 20)
        s3_client(old, key).upload_fileobj(io.BytesIO(large), BUCKET, "large")
        for node in mesh.nodes:
            client = s3_client(node, key)
            for name, content in written.items():
                found = client.get_object(Bucket=BUCKET, Key=name)
                digest = hashlib.md5(content, usedforsecurity=False).hexdigest()
                assert (found["Body"].read(), found["ETag"]) == (content, f'"{digest}"')
            assert client.head_object(Bucket=BUCKET, Key="large")["ETag"].endswith('-2"')
            assert get(node, BUCKET, "large") == large
        assert old.run("storage", "public", BUCKET).status == 0
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{endpoint_of(old)}/{BUCKET}/letter.txt", timeout=30) as response:
            assert response.read() == written["letter.txt"]
        for node in mesh.nodes:
            assert "Traceback" not in Home(node.home).daemon_log.read_text()
            assert not list(Home(node.home).lost_and_found.iterdir())
