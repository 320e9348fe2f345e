"""The `volumes` key, and the links that put volumes into a replica's folder."""

from __future__ import annotations

import pytest

from mesh.added_fields import level_of
from mesh.errors import FailedError, ManifestError
from scheduler.agent.written_files import write_inventory
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import VolumeSpec, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from scheduler.volumes import first_files
from scheduler.volumes.mount_points import link_volume

HEAD = "name: notes\ncommand: serve\n"
SPEC = VolumeSpec("data", "var/data")


def test_volumes_survive_the_stored_form_and_the_form_of_settings():
    text = HEAD + "volumes:\n  red: ~/.node-red/\n  db: {file: ./a b.db, size: 2G, snapshots: off, pause: false}\n"
    manifest = parse(text)
    assert manifest.volumes == (VolumeSpec("db", "a b.db", True, 2 * 10**9, 0, False), VolumeSpec("red", ".node-red"))
    assert decode_manifest(encode_manifest(manifest)) == manifest == parse(unflatten("notes", flatten(text)))
    assert parse(unflatten("notes", {"command": "serve", "volumes": settings_of(manifest)["volumes"]})) == manifest


@pytest.mark.parametrize(("stated", "value"), [("", None), (", replicate: true", True), (", replicate: off", False)])
def test_replicate_is_unset_true_or_false_in_every_form(stated, value):
    manifest = parse(HEAD + f"volumes: {{data: {{path: data{stated}}}}}\n")
    assert manifest.volumes[0].replicate is value
    assert manifest.volumes[0].wants_replication is (value is not False)
    assert level_of(manifest.volumes) == (0 if value is None else 31)
    assert decode_manifest(encode_manifest(manifest)) == manifest
    assert parse(unflatten("notes", {"command": "serve", "volumes": settings_of(manifest)["volumes"]})) == manifest


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ("volumes: {a: {path: a, replicate: 3}}", "true or false"),
        ("volumes: [data]", "must be a mapping"),
        ("volumes: {Data: data}", "invalid volume name"),
        ("volumes: {data: /data}", "relative path inside"),
        ("volumes: {data: a/../../b}", "relative path inside"),
        ("volumes: {data: .}", "relative path inside"),
        ("volumes: {data: {size: 1Gi}}", "either `path`"),
        ("volumes: {a: data, b: data/b}", "overlap"),
        ("volumes: {a: data, b: {writes: data/b}}", "overlap"),
        ("volumes: {a: {writes: .}, b: {writes: ./}}", "overlap"),
        ("volumes: {a: {writes: data, path: data}}", "either `path`"),
        ("volumes: {a: {path: a, failover: 1m}, b: b}", "same `failover`"),
        ("volumes: {a: {path: a, failover: 1m, snapshots: off}}", "needs snapshots"),
        ("volumes: {a: {path: a, failover: 5s}}", "between 30s"),
        ("volumes: {a: a}\nreplicas: 2", "more than one replica"),
        ("volumes: {a: a}\nautoscale: {max: 2, cpu: 50%}", "above one replica"),
    ],
)
def test_a_mistake_is_named(lines, problem):
    with pytest.raises(ManifestError, match=problem):
        parse(HEAD + lines)


def create_volume(work, spec, content, owner):
    write_inventory(work.parent, work)
    first_files.create_volume(work, spec, content, owner, {})


@pytest.fixture
def places(tmp_path):
    for name in ("work", "volumes", "outside"):
        (tmp_path / name).mkdir()
    (tmp_path / "outside" / "secret").write_text("kept")
    return tmp_path / "work", tmp_path / "volumes" / "data.1", tmp_path / "outside"


def test_a_new_volume_starts_with_the_sources_files_and_follows_a_new_folder(places):
    work, content, _ = places
    (work / SPEC.path).mkdir(parents=True)
    (work / SPEC.path / "seed").write_text("first")
    create_volume(work, SPEC, content, None)
    link_volume(work, SPEC, content, None)
    assert (work / SPEC.path / "seed").resolve() == content / "seed"
    assert (content / "seed").read_text() == "first"
    link_volume(work, SPEC, content.with_suffix(".2"), None)
    assert (work / SPEC.path).readlink() == content.with_suffix(".2")


@pytest.mark.parametrize("link", ["var", "var/data"])
@pytest.mark.parametrize("attach", [create_volume, link_volume])
def test_a_path_through_a_link_is_refused_and_nothing_changes(places, link, attach):
    work, content, outside = places
    (work / link).parent.mkdir(exist_ok=True)
    (work / link).symlink_to(outside)
    with pytest.raises(FailedError, match=f"{link} is a symbolic link"):
        attach(work, SPEC, content, None)
    assert [path.name for path in outside.iterdir()] == ["secret"]
    assert not content.exists()


def test_a_file_in_place_of_a_folder_names_the_other_key(places):
    work, content, _ = places
    (work / "notes.db").touch()
    with pytest.raises(FailedError, match="use `file` for a file"):
        create_volume(work, VolumeSpec("data", "notes.db"), content, None)
