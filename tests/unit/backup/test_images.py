"""Images in backups during outages, against a double of the daemon's client, and the extraction of an image."""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import pytest

from cli.backup.extract_images import write_archive
from daemon.backup.archiving import images
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.sections import Context
from mesh.errors import MissingError, UnavailableError, UsageError
from scheduler.images.manifest import blob_of
from tests.e2e.images import layer_paths, make_image


class Mesh:
    """A double of the client, and of the archive."""

    def __init__(self):
        self.blobs, self.listed, self.entries, self.warnings, self.failures = {}, [], [], [], {}
        self.context = Context(self, Path(), str, self.warnings.append)

    def deploy(self, folder, app, number, architecture="amd64"):
        layers = [{"base": "shared"}, {"own": f"{app} {number}"}]
        digest = make_image(folder, layers=layers, busybox=False, architecture=architecture)
        self.blobs |= {blob_of(path.read_bytes()).digest: path.read_bytes() for path in folder.iterdir()}
        release = {"app": app, "number": number, "is_current": number == 2}
        self.listed.append({"digest": digest, "architecture": architecture, "releases": [release]})
        return [f"sha256:{path.name}" for path in layer_paths(folder)]

    def content(self, method, path, **_):
        digest = path.rpartition("/")[2]
        yield self.blobs[digest][:10]
        if self.failures.get(digest):
            raise self.failures[digest].pop()
        yield self.blobs[digest][10:]

    def send_file(self, method, path, content, **_):
        self.blobs[path.rpartition("/")[2].partition("?")[0]] = content.read()

    def add(self, kind, header, body=()):
        self.entries.append((kind, header, b"".join(body)))

    def save(self):
        counts = images.save(self, self.context, self.listed)
        self.add("secret", {})
        return counts

    def saved(self):
        return iter([Entry("apps", kind, header, io.BytesIO(body)) for kind, header, body in self.entries])


@pytest.fixture
def mesh(monkeypatch):
    monkeypatch.setattr(images.time, "sleep", lambda seconds: None)
    return Mesh()


def test_shared_layers_are_saved_once_and_a_broken_download_is_repeated(mesh, tmp_path):
    base, _ = mesh.deploy(tmp_path / "1", "web", 1)
    mesh.deploy(tmp_path / "2", "web", 2)
    mesh.failures[base] = [UnavailableError("a holder has restarted")]
    assert (mesh.save(), mesh.warnings) == ({"images": 2}, [])
    assert [kind for kind, _, _ in mesh.entries] == [*["image"] * 2, *["image-blob"] * 6, "secret"]
    target = Mesh()
    assert [entry.kind for entry in images.restore(mesh.saved(), target.context)] == ["secret"]
    assert len(target.blobs) == 7
    assert target.blobs.items() <= mesh.blobs.items()

    write_archive(mesh.saved(), "web", file := io.BytesIO())
    with tarfile.open(fileobj=io.BytesIO(file.getvalue())) as tar:
        (index,) = json.load(tar.extractfile("manifest.json"))
        assert index["RepoTags"] == ["web:2"]
        assert len(tar.getnames()) == 4
        layers = [tar.extractfile(name).read() for name in index["Layers"]]
    assert layers == [path.read_bytes() for path in layer_paths(tmp_path / "2")]


def test_an_image_that_cannot_be_read_makes_the_archive_incomplete(mesh, tmp_path):
    _, own = mesh.deploy(tmp_path / "1", "web", 1)
    mesh.deploy(tmp_path / "2", "web", 2)
    mesh.deploy(tmp_path / "3", "db", 1)
    mesh.failures = {own: [MissingError("no layer")], mesh.listed[2]["digest"]: [MissingError("no manifest")]}
    assert mesh.save() == {"images": 1}
    assert mesh.context.omissions == [
        "the image of db release 1 is not in the backup: no manifest",
        "the image of web release 1 is not in the backup: no layer",
    ]
    images.restore(mesh.saved(), (target := Mesh()).context)
    assert [each["digest"] in target.blobs for each in mesh.listed] == [False, True, False]
    assert target.warnings == ["web release 1 cannot run until it is deployed again: its image is not in the backup"]
    with pytest.raises(MissingError, match="some of its layers"):
        write_archive(mesh.saved(), "web:1", io.BytesIO())


def test_an_extract_names_the_choices(mesh, tmp_path):
    for architecture in ("amd64", "arm64"):
        mesh.deploy(tmp_path / architecture, "web", 2, architecture)
    mesh.save()
    with pytest.raises(MissingError, match="it has 'web', 'web:2'"):
        write_archive(mesh.saved(), "db", io.BytesIO())
    with pytest.raises(UsageError, match=r"each architecture.*\(arm64\)"):
        write_archive(mesh.saved(), "web", io.BytesIO())
    assert write_archive(mesh.saved(), mesh.listed[1]["digest"][7:19], io.BytesIO())["files"] == 1


def test_a_mesh_without_images_saves_none(mesh):
    assert mesh.save() == {}
