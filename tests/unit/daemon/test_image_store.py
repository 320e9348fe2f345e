"""Adding, finding and reading images."""

from __future__ import annotations

import os

import pytest

from daemon.apps.images import BUCKET
from mesh.errors import FailedError, MissingError, NoQuorumError, UsageError
from scheduler.images.manifest import blob_of, parse_manifest
from storage.objects.incoming import streamed
from tests.e2e.images import ARCHITECTURE, PORT, layer_paths, make_image
from tests.unit.daemon.image_store import Mesh


@pytest.fixture
def mesh(tmp_path):
    return Mesh(tmp_path)


async def test_an_image_is_stored_found_and_read(mesh, tmp_path):
    folder = tmp_path / "large"
    digest = make_image(folder, files={"noise": os.urandom(2_500_000)}, busybox=False)
    assert await mesh.store.find(digest) is None
    image = await mesh.store.add_folder(folder)
    size = sum(path.stat().st_size for path in folder.iterdir() if path.name != "version")
    assert (image.architecture, image.digest, image.size_bytes) == (ARCHITECTURE, digest, size)
    assert await mesh.store.find(digest) == image
    assert (await mesh.store.config(digest)).ports == (PORT,)
    (layer,) = layer_paths(folder)
    assert b"".join([chunk async for chunk in mesh.store.chunks(f"sha256:{layer.name}")]) == layer.read_bytes()
    assert await mesh.store.find(f"sha256:{layer.name}") is None
    with pytest.raises(MissingError):
        mesh.files.bucket(BUCKET)


async def test_a_shared_or_repeated_layer_is_stored_once(mesh):
    lines = []
    await mesh.store.add_folder(mesh.layout("base", "one"))
    second = mesh.layout("base", "two", "two")
    layer_paths(second)[0].unlink()
    await mesh.store.add_folder(second, lines.append)
    assert [line.partition(" (")[0] for line in lines] == [
        "layer 1 of 2 is already in the mesh",
        "storing layer 2 of 2",
    ]
    assert len(mesh.keys("blobs/")) == 3 + 2 + 2


@pytest.mark.parametrize(
    ("damage", "why"),
    [(lambda old: old[:-1], "bytes instead of"), (lambda old: old + b"x", "longer"), (lambda old: old[::-1], "digest")],
)
async def test_a_damaged_layer_is_not_stored(mesh, damage, why):
    folder = mesh.layout("one")
    (layer,) = layer_paths(folder)
    layer.write_bytes(damage(layer.read_bytes()))
    with pytest.raises(FailedError, match=why) as raised:
        await mesh.store.add_folder(folder)
    assert raised.value.stable_code == "image.damaged"
    assert not mesh.keys(f"blobs/{layer.name}")
    assert await mesh.store.find(blob_of((folder / "manifest.json").read_bytes()).digest) is None


@pytest.mark.parametrize("kind", ["link", "pipe", "folder", "absent", "linked layout"])
async def test_only_regular_files_are_read(mesh, tmp_path, kind):
    folder = mesh.layout("one")
    (layer,) = layer_paths(folder)
    if kind == "linked layout":
        folder.symlink_to(folder.rename(tmp_path / "moved"))
    else:
        moved = layer.rename(tmp_path / "moved")
        {"link": lambda: layer.symlink_to(moved), "pipe": lambda: os.mkfifo(layer), "folder": layer.mkdir}.get(
            kind, lambda: None
        )()
    with pytest.raises(UsageError, match="cannot read the image's"):
        await mesh.store.add_folder(folder)


async def test_an_image_for_another_system_is_refused_before_anything_is_stored(mesh):
    with pytest.raises(UsageError, match="not a Linux image: it is for 'windows'"):
        await mesh.store.add_folder(mesh.layout("one", system="windows"))
    assert mesh.files.buckets() == []


async def test_a_manifest_is_added_only_after_its_blobs(mesh):
    folder = mesh.layout("one")
    content = (folder / "manifest.json").read_bytes()
    manifest = parse_manifest(content)
    for blob in manifest.blobs[:-1]:
        with pytest.raises(MissingError, match=blob.name[:12]):
            await mesh.store.add_manifest(content)
        await mesh.store.add_blob(blob, streamed((folder / blob.name).read_bytes()))
    assert await mesh.store.add_manifest(content) == await mesh.store.find(manifest.own.digest)


async def test_a_node_without_a_quorum_does_not_report_an_image_as_missing(mesh):
    image = await mesh.store.add_folder(mesh.layout("one"))
    mesh.ledger.stale, mesh.ledger.leader = NoQuorumError("no quorum"), None
    with pytest.raises(NoQuorumError):
        await mesh.store.find(image.digest)
