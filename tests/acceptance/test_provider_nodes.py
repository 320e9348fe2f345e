"""From `auth login` to an app at a hosted node's URL, against the doubles of Render, Railway and Fly.io."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.acceptance.test_hosted import APP, ON_HOSTED, network, ok, state_of
from tests.e2e.cluster import wait_until
from tests.e2e.internet import Machine, Node, missing
from tests.providers.double import cloud
from tests.providers.fly import FlyDouble
from tests.providers.railway import BUILD_ERROR, RailwayDouble
from tests.providers.render import RenderDouble

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())

SOURCES = {
    "render": ("--image", "registry.example.com/freecloud:1"),
    "railway": (),
    "fly": ("--image", "registry.example.com/freecloud:1", "--yes"),
}


@dataclass
class World:
    """A laptop behind NAT, and an app that may run only on hosted nodes."""

    laptop: Node
    visitor: Machine
    render: RenderDouble
    railway: RailwayDouble
    fly: FlyDouble
    manifest: str

    def log_in(self, provider: str) -> RenderDouble | RailwayDouble | FlyDouble:
        double = getattr(self, provider)
        token = double.token if provider == "render" else double.add_token("for the test")
        done = self.laptop.run("auth", "login", "--provider", provider, "--token", "-", stdin=token + "\r\n")
        assert done.status == 0, done.err
        assert token not in done.out + done.err
        return double

    def adding(self, provider: str) -> tuple[str, ...]:
        return ("nodes", "add", "--provider", provider, *SOURCES[provider])

    def visit(self, url: str) -> dict[str, str]:
        def ask() -> dict[str, str] | None:
            status, _, body = self.visitor.fetch(f"{url}/apps/web/")
            return json.loads(body) if status == 200 else None

        return wait_until("the app answers at the node's URL", ask)

    def remove(self, double: RenderDouble | RailwayDouble | FlyDouble) -> None:
        ok(self.laptop, "nodes", "remove", double.provider)
        assert double.resources() == []
        assert [node["name"] for node in self.laptop.client.get("/v1/nodes")["nodes"]] == ["laptop"]


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with network() as net, cloud(net.folder, net) as made:
        railway, fly, machine = made.add(RailwayDouble), made.add(FlyDouble), net.machine("cone")
        render, laptop = made.add(RenderDouble), net.node(machine, "laptop")
        laptop.environment |= made.environment(machine) | {"FREECLOUD_VAULT_PASSPHRASE": "correct horse battery staple"}
        assert laptop.up().status == 0
        (folder := net.folder / "web").mkdir()
        (folder / "app.py").write_text(APP)
        (folder / "app.yaml").write_text(f"name: web\ncommand: python3 app.py\npublic: true\n{ON_HOSTED}")
        yield World(laptop, net.machine("open"), render, railway, fly, str(folder / "app.yaml"))


@pytest.mark.nightly
def test_fly_makes_nothing_without_an_image_and_consent_to_its_cost(world: World) -> None:
    """This test comes first, because the mesh reuses the image of an earlier `nodes add`."""
    world.log_in("fly")
    for source, text in (
        ((), "fly deploy --build-only"),
        (("--repo", "github.com/a/b"), "fly apps create"),
        (SOURCES["fly"][:2], "$4 a month"),
    ):
        done = world.laptop.run("nodes", "add", "--provider", "fly", *source)
        assert done.status != 0 and text in done.err
    assert world.fly.resources() == []


@pytest.mark.parametrize("provider", ["render", "railway", "fly"])
def test_an_app_answers_at_the_nodes_url_and_removal_leaves_nothing(world: World, provider: str) -> None:
    double, laptop = world.log_in(provider), world.laptop
    done = laptop.run(*world.adding(provider), "--json")
    assert done.status == 0, done.err
    assert (done.json["url"], state_of(laptop, provider)) == (double.container.url, "alive")
    assert double.container.starts == 1
    ok(laptop, "deploy", "--manifest", world.manifest)
    assert "FREECLOUD_IDENTITY" not in world.visit(done.json["url"])
    world.remove(double)
    assert len(world.railway.requests) < 40, "Railway's free plan allows 100 requests an hour"
    ok(laptop, "apps", "remove", "web")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("provider", "step"),
    [
        ("railway", "projectCreate"),
        ("railway", "serviceCreate"),
        ("railway", "/up$"),
        ("fly", "POST /v1/apps$"),
        ("fly", "POST .*/machines$"),
    ],
)
def test_a_killed_add_is_finished_by_the_same_command(world: World, provider: str, step: str) -> None:
    double, laptop = world.log_in(provider), world.laptop
    held = double.hold(step)
    with laptop.begin(*world.adding(provider)) as command:
        held.wait()
        command.kill()
    double.clear_faults()
    ok(laptop, *world.adding(provider))
    assert state_of(laptop, provider) == "alive"
    assert len(double.resources()) == {"railway": 3, "fly": 4}[provider]
    world.remove(double)


@pytest.mark.nightly
@pytest.mark.parametrize("provider", ["railway", "fly"])
def test_a_refresh_restarts_the_node_as_the_same_member(world: World, provider: str) -> None:
    double, laptop = world.log_in(provider), world.laptop
    url = json.loads(ok(laptop, *world.adding(provider), "--json"))["url"]
    wait_until("the deployment has ended", lambda: double.container.state == "live")  # an upload cannot restart earlier
    ok(laptop, "nodes", "refresh", provider)
    wait_until("the container has restarted", lambda: (double.container.starts, double.container.state) == (2, "live"))
    ok(laptop, "deploy", "--manifest", world.manifest)
    assert world.visit(url)["PORT"]
    world.remove(double)
    ok(laptop, "apps", "remove", "web")


@pytest.mark.nightly
def test_a_failed_build_shows_its_log_and_the_next_attempt_succeeds(world: World) -> None:
    world.log_in("railway").fail_builds = True
    done = world.laptop.run(*world.adding("railway"))
    world.railway.fail_builds = False
    assert done.status != 0 and BUILD_ERROR in done.err
    ok(world.laptop, *world.adding("railway"))
    world.remove(world.railway)
