"""A container's volume with the real launcher, worker and restic. Only containers read the files, as if rootless."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace

import pytest
import trio

from consensus.ledger.features.volume_records import Ownership
from consensus.ledger.records import Assignment, Release
from daemon.apps.volumes.rest_server import serve_repository
from scheduler.agent.replica_plan import plan_of
from scheduler.containers.model import Mount
from scheduler.images.config import ImageConfig, LocalImage
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.runtime import NodeAppLimits
from scheduler.volumes.contents import Contents
from scheduler.volumes.folders import AppFolders, Place
from scheduler.volumes.tools.tools import Source, VolumeTools
from tests.e2e.images import ARCHITECTURE, Entry
from tests.tools.restic import programs, require_restic
from tests.unit.scheduler_runtime.containers import open_containers, processes_named
from tests.unit.volume_tools.rig import StoreDouble, allow

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(600)]

SEED = {"data": Entry(folder=True, mode=0o2750, owner=999), "data/seed": Entry("first\n", 0o600, owner=33)}
FILL = "cd /data; mkdir -m 1700 db; echo row > db/table; mkfifo db/queue; ln -s db link; chown -hR 70:71 db link"
LIST = "find /data | sort | xargs stat -c '%N %F %u:%g %a'; cat /data/seed /data/db/table"


def plans():
    """Return the plans of one app with a volume, as a container and as a process."""
    manifest = encode_manifest(parse("name: php\nimage: php\nvolumes: {data: /data}"))
    plan = plan_of(Assignment("php-1", "php", 1, "", 1, 0, ""), Release("php", 1, "", 0, manifest, "", 0, ()))
    container = replace(plan.container, images=(Image(ARCHITECTURE, "", 0),))
    return replace(plan, container=container), replace(plan, container=None)


async def test_a_volume_is_seeded_saved_restored_exported_converted_and_deleted(home):
    require_restic()
    as_container, as_process = plans()
    async with open_containers(home) as node:
        image = LocalImage(await node.unpack(files=SEED), ImageConfig(ARCHITECTURE))

        async def host():
            return node.host

        async def provide(_):
            return image

        async def listed(place, script=LIST):
            return await node.say(script, {"mounts": (Mount(place.content, "/data", True),)})

        tools = VolumeTools(node.runtime, node.sandbox, NodeAppLimits(), programs())
        contents, folders = Contents(tools, node.sandbox, host, provide), AppFolders(home / "volumes", "php")
        places = first, restored, imported, packed = [Place(folders, "data", digit * 16) for digit in "1234"]
        for place in places:
            await contents.make_empty(place, has_owners=True)
        await contents.prepare(first, as_container, is_mounted=False)
        expected = await listed(first, f"{FILL}; {LIST}")
        assert {"/data directory 999:999 2750", "/data/db/queue fifo 70:71 644", "first"} <= set(expected)
        assert await contents.measure(first) > 0
        job, store = await contents.job(folders, has_owners=True), StoreDouble()
        source = Source("data", first.content, folders.state("data", first.folder), True, "")
        async with serve_repository(store, check_write=allow) as repository:
            saved = (await tools.save(job, [source], repository, nullcontext))["data"]
        ownership = Ownership(*saved.ownership)
        async with serve_repository(store, check_write=allow) as repository:
            await tools.restore(job, repository, saved.snapshot, restored.content, "", ownership)
            async with tools.dump(repository, saved.snapshot, ownership) as archive:
                await tools.unpack(job, archive, imported.content, 1 << 20, Ownership(0, 0, 0o755))
        async with tools.pack(job, first.content) as archive:
            await tools.unpack(job, archive, packed.content, 1 << 20, Ownership(0, 0, 0o755))
        assert [await listed(place) for place in places] == [expected] * 4
        await contents.prepare(first, as_process, is_mounted=False)
        contents.give(first)
        assert (first.has_owners, (first.content / "db/table").read_text()) == (False, "row\n")
        await contents.prepare(first, as_container, is_mounted=False)
        assert await listed(first, "stat -c %u /data /data/db/table") == ["999", "999"]
        for place in places:
            await contents.delete(place)
        folders.delete_if_unused()
        assert not folders.path.exists()


async def test_a_pause_stops_the_container_and_a_command_inside_it(home):
    def states(word):
        return {read_file(f"/proc/{pid}/stat").decode().rpartition(")")[2].split()[0] for pid in processes_named(word)}

    async with open_containers(home) as node:
        run = await node.start(container := node.launch("echo ready; exec sleep 7001"), until="ready")
        await node.start(node.inside(container, "echo ready; exec sleep 7002"), until="ready")
        while not (processes_named("7001") and processes_named("7002")):  # noqa: ASYNC110 - `exec` sends no event
            await trio.sleep(0.01)
        assert await run.pause()
        assert (states("7001"), states("7002")) == ({"T"}, {"T"})
        assert not await run.resume()
        assert "T" not in states("7001") | states("7002")
