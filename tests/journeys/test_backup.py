"""Backing up a whole mesh, and restoring it on a new machine."""

from __future__ import annotations

import random
from pathlib import Path

from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, wait_until
from tests.e2e.groups import get, put
from tests.e2e.sample_app import App, worked


def test_a_backup_brings_apps_secrets_rows_and_files_to_a_fresh_node(
    app: App, new_mesh: Cluster, tmp_path: Path
) -> None:
    app.one.client.call("PUT", "/v1/secrets/SHOP_KEY", body={"value": "a quiet word"})
    worked(app.deploy("restored", secrets=["SHOP_KEY"]))
    with connect(app.one) as session:
        session.execute("CREATE TABLE birds (id serial PRIMARY KEY, name text)")
        session.execute("INSERT INTO birds (name) VALUES ('heron')")
        session.execute("CREATE TABLE sightings (id int PRIMARY KEY) WITH (shard_key = id)")
        session.execute("INSERT INTO sightings SELECT generate_series(1, 50)")
    photo = random.Random(3).randbytes(300_000)
    app.one.client.call("PUT", "/v1/buckets/photos")
    put(app.one, "photos", "heron.jpg", photo)
    archive, passphrase = tmp_path / "mesh.fcbackup", tmp_path / "passphrase"
    passphrase.write_text("correct horse battery staple")
    assert "this mesh has SQL tables and files, but no backup is scheduled" in app.one.run("status").err
    refused = app.other.run("backup", "create", str(app.other.home), "--passphrase-file", str(passphrase))
    assert refused.status == 4 and "is in the state directory" in refused.err
    worked(app.other.run("backup", "create", str(archive), "--passphrase-file", str(passphrase)))
    assert "missing_backup" not in app.other.status()
    assert photo[1000:1032] not in archive.read_bytes()

    fresh = new_mesh.add()
    worked(fresh.run("backup", "restore", str(archive), "--passphrase-file", str(passphrase)))
    assert get(fresh, "photos", "heron.jpg") == photo
    with connect(fresh) as session:
        session.execute("INSERT INTO birds (name) VALUES ('egret')")
        assert session.execute("SELECT name FROM birds ORDER BY id").fetchall() == [("heron",), ("egret",)]
        assert session.execute("SELECT count(*), sum(id) FROM sightings").fetchall() == [(50, 1275)]
    wait_until("the app serves its secret", lambda: fresh.get(app.name, "/SHOP_KEY")[::2] == (200, b"a quiet word"))
