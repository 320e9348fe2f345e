"""A Dockerfile build is stopped at its limits. buildah is real, and the node around it is a double."""

from __future__ import annotations

import shutil
from types import SimpleNamespace

import pytest

from daemon.apps.images import building_run
from daemon.apps.images.building_cache import BuildCache
from daemon.config.home import Home
from mesh.errors import FreecloudError
from scheduler.builds import workspace
from scheduler.manifest.container_spec import Container, Dockerfile
from scheduler.manifest.manifest import Resources
from scheduler.runtimes.runtime import NodeAppLimits
from tests.unit.scheduler_runtime.containers import open_containers, processes_named

pytestmark = [pytest.mark.nightly, pytest.mark.slow, pytest.mark.deadline(300)]

DOCKERFILE = """FROM scratch
COPY sh /bin/
RUN for name in a b c; do dd if=/dev/zero of=$name bs=1M count=9; done; sleep 86398
"""


@pytest.mark.parametrize(
    ("limit", "message", "code"),
    [
        ("disk", r"failed at Dockerfile:3 .*wrote more than 16 MiB", "build.failed"),
        ("node", r"failed at Dockerfile:3 .*disk is nearly full", "image.disk-full"),
        ("time", r"timed out after 3 s", "build.failed"),
    ],
)
async def test_a_build_is_stopped_at_a_limit(home, monkeypatch, limit, message, code):
    lines = []

    def free_bytes(images, folder):
        return 0 if limit == "node" and any(line.startswith("STEP 3") for line in lines) else 1 << 40

    monkeypatch.setattr(building_run, "free_bytes", free_bytes)
    monkeypatch.setattr(building_run, "MEASURE_EVERY_S", 0.0)
    monkeypatch.setattr(building_run, "BUILD_S_MAX", 3.0 if limit == "time" else 3600.0)
    monkeypatch.setattr(workspace, "DISK_BYTES", 16 << 20 if limit == "disk" else 1 << 30)
    context = SimpleNamespace(allowance=NodeAppLimits())
    images = SimpleNamespace(core=SimpleNamespace(home=Home(home)), runner=SimpleNamespace(context=context))
    app = SimpleNamespace(name="app", container=Container(dockerfile=Dockerfile()), resources=Resources(disk_bytes=1))
    async with open_containers(home) as node, node.host.scratch() as folder:
        (folder / "source").mkdir()
        (folder / "source/Dockerfile").write_text(DOCKERFILE)
        shutil.copy(shutil.which("busybox"), folder / "source/sh")
        cache = BuildCache(node.host, home / "containers/builds/app")
        with pytest.raises(FreecloudError, match=message) as caught:
            await building_run.Build(images, node.host, app, cache, folder, lines.append).run()
    assert caught.value.stable_code == code
    assert not processes_named("86398")
    assert cache.folder.exists() == (limit == "time"), "a build that filled the disk gives all its space back"
