"""Unpacking and deleting a node's images with the real buildah. The store is on a double of the ledger."""

from __future__ import annotations

import gzip
import json
import os
from contextlib import asynccontextmanager

import pytest
import trio

from daemon.apps.images import local as module
from daemon.apps.images.layers import read_inventory
from daemon.apps.images.local import LocalImages
from mesh.errors import FailedError, MissingError, NoQuorumError
from scheduler.images.manifest import blob_of
from tests.e2e.images import layer_paths, make_image
from tests.e2e.mounts import PowerDisk
from tests.unit.daemon.image_store import Mesh
from tests.unit.scheduler_runtime.containers import open_containers

pytestmark = [pytest.mark.slow, pytest.mark.nightly]


class Node:
    def __init__(self, containers, mesh):
        self.containers, self.host, self.mesh, self.lines = containers, containers.host, mesh, []
        self.restart()

    def restart(self):
        async def host():
            return self.host

        self.images = LocalImages(self.host.folder / "unpacked", self.mesh.store, host)

    async def store(self, name, **image):
        make_image(self.mesh.folder / name, **image)
        return await self.mesh.store.add_folder(self.mesh.folder / name)

    async def provide(self, image):
        return await self.images.provide(image, self.lines.append)

    def counts(self):
        """Return the numbers of images, of listed layers and of layer folders, after checking for scratch files."""
        held = read_inventory(self.host.storage)
        assert not list((self.host.folder / "scratch").iterdir())
        return len(held.images), len(held.layers), len(list((self.host.storage / "overlay").glob("?" * 64)))


@asynccontextmanager
async def open_node(home, tmp_path):
    async with open_containers(home) as containers:
        node = Node(containers, Mesh(tmp_path))
        await node.images.clean(())  # the harness has unpacked an image without a record
        assert node.counts() == (0, 0, 0)
        yield node


async def test_a_node_fetches_only_what_it_lacks_and_restarts_without_the_store(home, tmp_path):
    async with open_node(home, tmp_path) as node:
        first, second = [await node.store(name, files={"note": name}) for name in ("first", "second")]
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(node.provide, first)
        unpacked = await node.provide(second)
        assert [line.partition(" (")[0] for line in node.lines if "fetching" in line and "%" not in line] == [
            "fetching layer 1 of 2",
            "fetching layer 2 of 2",
            "fetching layer 1 of 1",
        ]
        assert await node.containers.say("cat /note", {"image_id": unpacked.image_id}) == ["second"]
        node.restart()
        node.mesh.ledger.stale, node.mesh.ledger.leader = NoQuorumError("no quorum"), None
        assert await node.provide(second) == unpacked
        assert node.counts() == (2, 3, 3)


async def test_an_image_stays_while_it_is_needed_in_use_or_recent(home, tmp_path, monkeypatch):
    async with open_node(home, tmp_path) as node:
        needed, running, unused = [await node.store(name, files={"note": name}) for name in "abc"]
        ids = [(await node.provide(image)).image_id for image in (needed, running, unused)]
        run = await node.containers.start(node.containers.launch("echo up; sleep 600", {"image_id": ids[1]}), "up")
        assert await node.images.clean({needed.digest})
        assert node.counts() == (3, 4, 4)
        monkeypatch.setattr(module, "GRACE_S", 0)
        assert not await node.images.clean(None)
        assert await node.images.clean({needed.digest})
        assert set(read_inventory(node.host.storage).images) == set(ids[:2])
        await run.stop(0)
        assert not await node.images.clean(())
        assert node.counts() == (0, 0, 0)
        assert (await node.provide(unused)).image_id == ids[2]


async def test_a_layer_that_is_no_archive_or_is_missing_leaves_nothing(home, tmp_path):
    async with open_node(home, tmp_path) as node:
        make_image(folder := tmp_path / "bad", layers=[{"a": "a"}, {"b": "b"}])
        manifest, junk = json.loads((folder / "manifest.json").read_bytes()), gzip.compress(b"junk" * 1000)
        manifest["layers"][2] |= {"digest": blob_of(junk).digest, "size": len(junk)}
        (folder / blob_of(junk).name).write_bytes(junk)
        (folder / "manifest.json").write_text(json.dumps(manifest))
        image = await node.mesh.store.add_folder(folder)
        with pytest.raises(FailedError, match=r"cannot unpack image \w+: .*invalid tar header"):
            await node.provide(image)
        assert node.counts() == (0, 0, 0)
        blobs = node.mesh.store.blobs
        await blobs.delete(await blobs.find(f"sha256:{layer_paths(folder)[1].name}"))
        with pytest.raises(MissingError, match="not in the mesh's store"):
            await node.provide(image)
        assert node.counts() == (0, 0, 0)


async def test_a_killed_unpack_is_cleaned_up(home, tmp_path):
    async with open_node(home, tmp_path) as node:
        image = await node.store("large", layers=[{f"{layer}-{n}": "x" for n in range(3000)} for layer in range(3)])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.provide, image)
            while not read_inventory(node.host.storage).layers:  # noqa: ASYNC110  # buildah sends no event
                await trio.sleep(0.005)
            nursery.cancel_scope.cancel()
        assert node.counts()[0] == 0 < node.counts()[1]
        node.restart()
        await node.images.clean(None)
        assert node.counts() == (0, 0, 0)


@pytest.mark.skipif(not PowerDisk.works(), reason="it needs root, loop devices and mkfs.ext4")
@pytest.mark.parametrize("reserve_bytes", [20 << 20, 0], ids=["stopped in time", "really full"])
async def test_a_full_disk_is_named_and_freed_again(open_home, tmp_path, monkeypatch, reserve_bytes):
    monkeypatch.setattr(module, "RESERVE_BYTES", reserve_bytes)
    disk = PowerDisk(open_home / "disk")
    disk.make(48 << 20)
    try:
        (disk.folder / "apps").mkdir()
        async with open_node(disk.folder, tmp_path) as node:
            noise = await node.store("noise", files={"noise": os.urandom(16 << 20)})
            zeros = await node.store("zeros", files={"zeros": bytes(100 << 20)})
            for image, why in ((noise, "too full: at least"), (zeros, "disk is full")):
                with pytest.raises(FailedError, match=why) as raised:
                    await node.provide(image)
                assert (raised.value.stable_code, node.counts()) == ("image.disk-full", (0, 0, 0))
            await node.provide(await node.store("small"))
    finally:
        disk.remove()
