"""A hosted node that sleeps, in a container of the Render double, which counts inbound bytes and stops the node."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from daemon.edge.sleep import WAKE_LINE
from tests.acceptance.test_hosted import APP, ON_HOSTED, network, ok
from tests.e2e.cluster import wait_until
from tests.e2e.hosted import variables_in
from tests.e2e.internet import Internet, Machine, Node, missing
from tests.providers.containers import Container
from tests.providers.double import cloud
from tests.providers.render import PORT, RenderDouble

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())

SLOW_APP = "import time; time.sleep(5)" + APP
"""An app that takes longer to start than its node takes to become idle."""


class World:
    """The trusted node `first`, and the hosted node `box`."""

    def __init__(self, net: Internet, render: RenderDouble, limits: str) -> None:
        self.net, self.render, self._limits = net, render, limits
        self.visitor = net.machine("open")
        self.first: Node
        self.box: Container

    def node(self, machine: Machine, name: str) -> Node:
        node = self.net.node(machine, name)
        node.environment |= self.render.cloud.environment(machine)
        node.home.mkdir(mode=0o711)
        (node.home / "freecloud.toml").write_text(f"[limits]\n{self._limits}")
        return node

    def start(self, kind: str) -> None:
        machine = self.net.machine(kind)
        self.first = self.node(machine, "first")
        done = self.first.up(*(["--listen", f"{machine.address}:6700"] if kind == "open" else []))
        assert done.status == 0, done.err

    def add_by_hand(self) -> None:
        self.box = self.render.cloud.containers.add("box")
        printed = ok(self.first, "nodes", "add", "--provider=manual", "--url", self.box.url, "--name=box", "--sleeps")
        self.box.deploy({**variables_in(printed), "PORT": str(PORT)}, PORT)
        wait_until("the node has connected", lambda: self.shown()["state"] == "alive")

    def deploy(self, name: str, more: str = ON_HOSTED, source: str = APP) -> str:
        folder = self.net.folder / f"source-{name}"
        folder.mkdir(exist_ok=True)
        (folder / "app.py").write_text(source)
        (folder / "app.yaml").write_text(f"name: {name}\ncommand: python3 app.py\npublic: true\n{more}")
        return ok(self.first, "deploy", "--manifest", str(folder / "app.yaml"))

    def shown(self, node: Node | None = None) -> dict[str, Any]:
        return dict((node or self.first).client.get("/v1/nodes/box"))

    def wait_asleep(self, *others: Node) -> None:
        def is_asleep(node: Node) -> bool:
            sleep = self.shown(node)["sleep"]
            return sleep is not None and sleep["state"] == "asleep" and sleep["paused"]

        wait_until("the node is asleep", lambda: all(map(is_asleep, (self.first, *others))), 90)

    def wait_stopped(self, quiet_s: float = 2.0) -> None:
        """Let the double stop the container, which it does only after `quiet_s` without an inbound byte."""
        self.box.sleep_after_s = quiet_s
        wait_until("the provider has stopped the container", lambda: self.box.running is None)
        self.box.sleep_after_s = None

    def visit(self, app: str) -> dict[str, str]:
        """Send one request to the hosted node's URL, and return the environment of the replica that answers."""
        status, _, body = self.visitor.fetch(f"{self.box.url}/apps/{app}/", timeout=90)
        assert status == 200, body
        return dict(json.loads(body))

    def calls(self) -> int:
        return sum(WAKE_LINE in text for _, text in self.box.logs)


@contextmanager
def world_of(kind: str, idle_s: int = 2, wake_s: int = 180) -> Iterator[World]:
    with network() as net, cloud(net.folder, net) as made:
        world = World(net, made.add(RenderDouble), f"sleep_idle_s = {idle_s}\nsleep_wake_s = {wake_s}\n")
        world.start(kind)
        yield world


def test_an_idle_node_gets_no_byte_and_one_visitor_wakes_it() -> None:
    with world_of("open") as world:
        world.add_by_hand()
        world.deploy("web", source=SLOW_APP)
        world.wait_asleep()
        first, box = world.first, world.box
        connections, placed = box.connections, first.client.get("/v1/apps/web")["placed"]
        assert [(each["node"], each["asleep"]) for each in placed] == [("box", True)]
        assert "0/1, 1 asleep" in ok(first, "apps", "list")
        assert "asleep" in ok(first, "apps", "logs", "web")
        for path in ("/v1/links", "/v1/nodes/box/why", "/v1/apps/web/why"):
            first.client.get(path)
        assert not [warning for warning in first.status()["warnings"] if "box" in warning or "healthy" in warning]
        assert first.status()["limits_reached"]["sleep_idle_s"] >= 1
        world.wait_stopped()
        assert (box.connections, box.starts) == (connections, 1)

        assert world.visit("web")["FREECLOUD_NODE"] == "box"
        assert box.starts == 2
        assert [each["id"] for each in first.client.get("/v1/apps/web")["placed"]] == [placed[0]["id"]]
        assert world.shown()["sleep"]["awake_hours"] >= 0.25
        assert world.shown()["traffic"]["sent_bytes"] > 10_000, "it reports its traffic before it sleeps"


@pytest.mark.nightly
def test_a_visitor_reaches_a_laptop_behind_nat_through_its_keeper() -> None:
    with world_of("cone", idle_s=5) as world:
        first, render = world.first, world.render
        first.environment |= {"FREECLOUD_VAULT_PASSPHRASE": "a long passphrase for this test"}
        ok(first, "vault", "init")
        words = ("--provider=render", "--name=box", "--image=registry.invalid/freecloud:1", "--keeper", "--token=-")
        added = first.run("nodes", "add", *words, stdin=render.token)
        assert added.status == 0, added.err
        world.box = render.container
        world.deploy("notes", ON_HOSTED + "database: true\n")
        world.wait_asleep()
        assert "DATABASE_URL" in world.visit("notes")
        assert world.box.starts == 1, "the visitor reached the process that had fallen asleep"

        world.wait_asleep()
        connections = world.box.connections
        world.wait_stopped(25)
        assert world.box.connections == connections, "the keeper polls only the provider"
        assert "DATABASE_URL" in world.visit("notes")
        assert world.box.starts == 2
        assert "of the workspace's 750 free hours" in ok(first, "nodes", "show", "box")


@pytest.mark.nightly
def test_each_demand_wakes_it_and_a_restart_does_not() -> None:
    with world_of("cone") as world:
        world.add_by_hand()
        first, box = world.first, world.box
        world.wait_asleep()
        world.wait_stopped()
        world.deploy("web")
        world.deploy("notes", ON_HOSTED + "database: true\n")
        assert box.starts == 2

        world.wait_asleep()
        connections = box.connections
        ok(first, "down")
        assert first.up().status == 0
        world.wait_asleep()
        world.wait_stopped(15)
        assert box.connections == connections
        assert world.shown()["cpus"], "the ledger keeps its capacity"
        for words in ("status", "nodes list", "nodes show box", "apps show web"):
            assert "asleep" in ok(first, *words.split())
        assert "asleep with its node" in ok(first, "apps", "why", "web")
        assert first.get("web", timeout=60)[0] == 200
        assert box.starts == 3

        world.wait_asleep()
        calls = world.calls()
        assert world.visit("web")["FREECLOUD_NODE"] == "box", "an app without a database needs no link"
        wait_until("the node asks for a link", lambda: world.calls() > calls)
        status, headers, page = world.visitor.fetch(f"{box.url}/apps/notes/", headers={"Accept": "text/html"})
        assert (status, headers["retry-after"], b'http-equiv="refresh"' in page) == (503, "5", True)
        assert ok(first, "nodes", "wake", "box") == "box is awake\n"
        assert "DATABASE_URL" in world.visit("notes")
        assert box.starts == 3
        assert "does not sleep" in first.run("nodes", "wake", "first").err


@pytest.mark.nightly
def test_a_node_that_does_not_wake_loses_its_replicas_and_is_left_alone() -> None:
    with world_of("cone", wake_s=15) as world:
        world.add_by_hand()
        first, box = world.first, world.box
        world.deploy("web", "untrusted: hosted\nreplicas: 2\n")
        world.wait_asleep()
        world.wait_stopped()
        box.can_start = False
        assert first.get("web")[0] == 200
        assert world.shown()["sleep"]["state"] == "asleep", "another replica was ready"
        failed = first.run("nodes", "wake", "box")
        assert (failed.status != 0, "box did not wake" in failed.err) == (True, True), failed.err
        wait_until("its replica has moved", lambda: first.client.get("/v1/apps/web")["healthy"] == 2)
        assert world.shown()["out"]
        assert any("box did not wake" in warning for warning in first.status()["warnings"])
        assert first.status()["limits_reached"]["sleep_wake_s"] >= 1
        connections = box.connections
        world.deploy("other", "")
        assert box.connections == connections
        box.can_start = True
        ok(first, "nodes", "wake", "box")
        wait_until("it is back in service", lambda: not world.shown()["out"])


@pytest.mark.nightly
def test_two_homes_meet_through_a_gateway_that_sleeps() -> None:
    with world_of("symmetric", idle_s=20) as world:
        world.add_by_hand()
        first, second = world.first, world.node(world.net.machine("symmetric"), "second")
        world.wait_asleep()
        world.wait_stopped()
        done = second.join(ok(first, "invite").strip())
        assert done.status == 0, done.err
        wait_until("the relay is in use", lambda: world.shown()["sleep"]["kept_awake_by"] == "relay")
        assert any("because it relays a link" in warning for warning in first.status()["warnings"])

        for node in (second, first):
            ok(node, "down")
        world.wait_stopped()
        starting = [node.begin("up", "--detach") for node in (first, second)]
        assert [process.communicate() and process.returncode for process in starting] == [0, 0]
        wait_until("both have a quorum", lambda: all(n.status()["quorum"]["has_quorum"] for n in (first, second)), 90)
        ok(second, "nodes", "label", "second", "met=again")
