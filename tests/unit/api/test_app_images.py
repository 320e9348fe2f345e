"""Preparing a release's images in a mesh of two architectures. The nodes and their work are doubles."""

from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from daemon.apps.images.messages import ImageProgress, LoadedImage
from daemon.apps.images.preparing import LINES_WAITING_MAX, Reports
from daemon.deploys.steps import images as app_images
from mesh.errors import FailedError, RefusedError, UnavailableError, UnreachableError, UsageError
from scheduler.images.config import ImageConfig
from scheduler.images.index import wrong_architecture
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_deploy
from scheduler.manifest.image_volumes import volume_name
from scheduler.manifest.manifest import VolumeSpec
from scheduler.service import parse_manifest
from tests.unit.scheduler.cluster import Cluster, member

ARCHITECTURES = {1: "amd64", 2: "amd64", 3: "arm64", 4: "amd64"}
DATA = volume_name("/data")


class Nodes:
    """Four nodes. The first receives the deploy, and lacks the tools."""

    def __init__(self, monkeypatch):
        cluster = Cluster()
        for number in ARCHITECTURES:
            cluster.join(member(number))
        self.view = cluster.view()
        self.numbers = {member(number).node_id: number for number in ARCHITECTURES}
        for node_id, number in self.numbers.items():
            self.report(node_id, architecture=ARCHITECTURES[number], why_no_containers="no skopeo" * (number == 1))
        monkeypatch.setattr(app_images, "look", lambda *arguments: self.view)
        self.asked, self.output, self.down, self.published = [], [], set(), {"amd64", "arm64"}

    def report(self, node_id, **fields):
        facts = self.view.gossip[node_id]
        self.view.gossip[node_id] = replace(facts, record=replace(facts.record, **fields))

    @asynccontextmanager
    async def stream(self, node_id, method, request, *, deadline):
        async def messages():
            if request.architecture not in self.published:
                raise wrong_architecture("redis", request.architecture, self.published)
            yield ImageProgress("working", ("\x1b[2Jstep",))
            yield ImageProgress(images=(LoadedImage(request.architecture, "sha256:" + "0" * 64, 1),))

        self.asked.append((self.numbers[node_id], request.architecture))
        if self.numbers[node_id] in self.down:
            raise UnreachableError("no link")
        yield messages()

    def services(self):
        config = ImageConfig("amd64", command=("x",), volumes=("/data",))
        return SimpleNamespace(
            ledger=SimpleNamespace(state=SimpleNamespace(apps={}, volumes=SimpleNamespace(apps={}))),
            views=SimpleNamespace(view=dict),
            identity=member(1),
            peers=self,
            bundles=SimpleNamespace(inspect=AsyncMock(return_value={"Dockerfile"})),
            scheduler=SimpleNamespace(check=Mock()),
            images=SimpleNamespace(store=SimpleNamespace(config=AsyncMock(return_value=config))),
        )

    async def prepare(self, text):
        async def emit(line):
            self.output += line["output"]

        images = await app_images.prepare_images(self.services(), parse_manifest(f"name: web\n{text}"), "bundle", emit)
        return [image.architecture for image in images]


@pytest.mark.parametrize(
    ("text", "asked"),
    [
        ("image: redis", [(2, "amd64"), (2, "arm64")]),
        ("dockerfile: true", [(2, "amd64"), (3, "arm64")]),
        ("dockerfile: true\nplatform: linux/arm64", [(3, "arm64")]),
    ],
)
async def test_any_capable_node_pulls_but_a_build_needs_its_architecture(monkeypatch, text, asked):
    nodes = Nodes(monkeypatch)
    assert await nodes.prepare(text) == [architecture for _, architecture in asked]
    assert nodes.asked == asked
    assert "\x1b" not in "".join(nodes.output)


async def test_a_missing_architecture_is_a_notice_unless_all_are_missing(monkeypatch):
    nodes = Nodes(monkeypatch)
    nodes.published = {"amd64"}
    assert await nodes.prepare("image: redis") == ["amd64"]
    assert nodes.output[-1] == f"there is no image for arm64, so the app cannot run on {member(3).name}"
    nodes.published = {"s390x"}
    with pytest.raises(UsageError, match="no image for linux/amd64"):
        await nodes.prepare("image: redis")


async def test_the_next_node_takes_over_from_one_that_is_unreachable(monkeypatch):
    nodes = Nodes(monkeypatch)
    nodes.down = {2}
    assert await nodes.prepare("dockerfile: true") == ["amd64", "arm64"]
    assert nodes.asked == [(2, "amd64"), (4, "amd64"), (3, "arm64")]
    nodes.down = {3}
    with pytest.raises(UnavailableError, match=f"on {member(3).name}"):
        await nodes.prepare("dockerfile: true")


async def test_without_an_eligible_node_each_nodes_reason_is_given(monkeypatch):
    with pytest.raises(RefusedError, match=r"no skopeo.*freecloud doctor.*lacks the required label") as refused:
        await Nodes(monkeypatch).prepare("image: redis\nconstraints: {disk: ssd}")
    assert refused.value.stable_code == "image.no-node"


async def test_a_slow_reader_loses_the_oldest_output_and_gets_the_error_last():
    reports, lines = Reports(), []
    for number in range(LINES_WAITING_MAX + 5):
        reports.line(str(number))
    reports.finish(FailedError("the build failed"))
    while len(lines) <= LINES_WAITING_MAX:
        lines += (await reports.next()).output
    assert (lines[:2], lines[-1]) == (["(5 lines are left out)", "5"], str(LINES_WAITING_MAX + 4))
    with pytest.raises(FailedError, match="the build failed"):
        await reports.next()


@pytest.mark.parametrize("existing", [False, True])
async def test_a_first_release_keeps_an_images_volume(monkeypatch, existing):
    services = Nodes(monkeypatch).services()
    if existing:  # left by a removed app of this name
        services.ledger.state.volumes.apps["web"] = SimpleNamespace(volumes=[VolumeSpec(DATA, "/data")])
    images = app_images.ReleaseImages(services, "bundle", (), AsyncMock())
    draft = await images.complete(draft_deploy(AppYaml("name: web\nimage: redis"), None))
    assert [(volume.name, volume.path) for volume in draft.manifest.volumes] == [(DATA, "/data")]
    assert draft.notices[-1].endswith(f"kept in the {'existing' if existing else 'new'} volume web/{DATA}")
