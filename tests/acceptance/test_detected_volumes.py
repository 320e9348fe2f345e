"""The data that an app's source shows is kept without a terminal, a flag or a line in app.yaml."""

from __future__ import annotations

import io
import zipfile
from pathlib import Path

import pytest

from bench.meshes import scratch
from mesh.errors import UsageError
from tests.e2e.cluster import Daemon, cluster
from tests.e2e.notes_app import SOURCE, ask
from tests.unit.apps.source.test_pack import write

NOTES = {"notes.py": SOURCE, "Procfile": "web: exec python notes.py"}


@pytest.fixture(scope="module")
def node():
    with scratch() as folder, cluster(folder) as made:
        yield made.start(1)[0]


def run(node: Daemon, *words: object) -> str:
    done = node.run(*map(str, words))
    assert done.status == 0, done.err + done.out
    return done.err + done.out


def test_a_database_outlasts_a_stop_a_setting_and_a_deploy_that_hides_its_path(node: Daemon, tmp_path: Path) -> None:
    write(folder := tmp_path / "notes", NOTES)
    assert "keep data/ in the volume notes/data-" in run(node, "deploy", folder, "--plan")
    assert "keep data/ in the volume notes/data-" in run(node, "deploy", folder)
    ask(node, "notes", "/add/1")
    run(node, "apps", "stop", "notes")
    run(node, "apps", "start", "notes")
    run(node, "apps", "set", "notes", "env.MODE=live")
    ask(node, "notes", "/add/2")
    write(folder, {"notes.py": SOURCE.replace('"data/notes.db"', '"bd.seton/atad"[::-1]')})
    assert "keep data/" not in run(node, "deploy", folder)
    assert ask(node, "notes", "/notes") == [1, 2]

    # A release that ships a file into the volume's folder must see both that file and the database.
    source = SOURCE.replace('"node": lambda: os.environ["FREECLOUD_NODE"]', '"word": lambda: open("data/word").read()')
    write(folder, {"notes.py": source, "data/word": "shipped"})
    assert "the release has files in data/" in run(node, "deploy", folder)
    assert (ask(node, "notes", "/word"), ask(node, "notes", "/notes")) == ("shipped", [1, 2])


def test_an_uploaded_bundle_gets_its_volume_or_is_refused_until_the_owner_chooses(node: Daemon) -> None:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr("notes.py", SOURCE.replace("data/notes.db", "notes.db"))
        archive.writestr("notes.db", "")
    content.seek(0)
    bundle = node.client.send_file("POST", "/v1/bundles", content)["bundle"]

    def deploy(name: str, lines: str = "") -> dict:
        body = {"manifest": f"name: {name}\ncommand: exec python notes.py\n{lines}", "bundle": bundle}
        assert list(node.client.lines("POST", "/v1/apps", body=body))[-1]["outcome"] == "healthy"
        return node.client.get(f"/v1/apps/{name}")

    assert [volume["path"] for volume in deploy("one")["volumes"]] == ["notes.db"]
    ask(node, "one", "/add/1")
    deploy("one")  # the database that comes with the source does not replace the volume's
    assert ask(node, "one", "/notes") == [1]

    with pytest.raises(UsageError, match=r"the data of two in notes\.db"):
        deploy("two", "replicas: 2")
    stateless = deploy("two", "replicas: 2\nvolumes: {}")
    assert stateless["discards_files"] and "volumes" not in stateless
