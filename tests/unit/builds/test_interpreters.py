"""A node that lacks an app's interpreter is not chosen."""

from __future__ import annotations

import pytest

from gossip.members import MemberState
from scheduler.manifest.manifest import Manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.filters import NodeAllocation, PlacementRequest, interpreter, refusal
from scheduler.planning.model import NodeFacts
from tests.unit.gossip.network import a_record
from tests.unit.scheduler.cluster import member


def room(*programs: str) -> NodeAllocation:
    return NodeAllocation(
        member(1), NodeFacts(MemberState.ALIVE, a_record("a", programs=programs, takes_apps=True)), None
    )


def wish(manifest: Manifest) -> PlacementRequest:
    return PlacementRequest("web", 1, "bundle", manifest)


@pytest.mark.parametrize(
    ("manifest", "program", "key"),
    [
        (Manifest("web", "ruby app.rb"), "ruby", "command"),
        (Manifest("web", "cd api && MODE=prod exec java -jar app.jar"), "java", "command"),
        (Manifest("web", "./start", install="web/package.json"), "node", "install"),
        (Manifest("web", "./server", build="go build -o server"), "go", "build"),
    ],
)
def test_a_node_without_the_interpreter_is_refused(manifest: Manifest, program: str, key: str) -> None:
    reason = refusal(room("python"), wish(manifest))
    assert str(reason).startswith(f"does not have `{program}` installed, which the app's `{key}` needs (add `")
    assert parse(f"name: web\ncommand: x\n{str(reason).split('`')[-2]}\n").packages
    assert interpreter(room("python", program), wish(manifest)) is None
    assert interpreter(room(), wish(manifest)) is None


@pytest.mark.parametrize(
    "manifest",
    [
        Manifest("web", "python app.py"),
        Manifest("web", "./node server.js"),
        Manifest("web", "node-red"),
        Manifest("web", "PATH=bin node server.js"),
        Manifest("web", "node server.js", env=(("PATH", "bin"),)),
        Manifest("web", "node server.js", secrets=("PATH",)),
        Manifest("web", "node server.js", install="requirements.txt"),
        Manifest("web", "node warm.js || true; python app.py"),
        Manifest("web", "bun server.ts", build="./fetch-tools"),
    ],
)
def test_an_app_that_may_bring_its_interpreter_or_do_without_is_allowed(manifest: Manifest) -> None:
    assert interpreter(room("python"), wish(manifest)) is None
