"""The scheduler around replicated volumes: conversions, prepared releases, promotions and drains."""

from __future__ import annotations

import time

import pytest

from tests.acceptance.test_replicated_volumes import mesh, run
from tests.e2e import notes_app
from tests.e2e.cluster import wait_until
from tests.e2e.notes_app import Writer, ask
from tests.e2e.replicated_volumes import APP, RECOVERY_S, logs_on_failure, longest_pause_s, wait_for_copies

__all__ = ["mesh"]

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

CODE = notes_app.SOURCE.replace(
    "ROUTES = {", 'ROUTES = {\n    "port": lambda: os.environ["PORT"],\n    "built": pathlib.Path("built").read_text,'
)
BUILT = "build: date +%s > built\nprocesses: {worker: sleep 1000}\n"


def deploy(node, mesh, volume, more=""):
    done = notes_app.deploy(node, mesh.folder, APP, volume, more, code=CODE)
    return done.out + done.err


def why(node, app=APP):
    return run(node, "apps", "why", app).out


def wait_until_ready(node, count):
    wait_until("the standbys are ready", lambda: why(node).count(": ready") == count, RECOVERY_S)


def is_replicated(node):
    return "replication" in node.client.get("/v1/volumes")["volumes"][0]


@pytest.mark.default_timing
def test_a_promoted_node_starts_the_app_and_its_process_from_a_prepared_build(mesh):
    with logs_on_failure(mesh):
        first = mesh.start(3)[0]
        assert "replicated" in deploy(first, mesh, "replicate: true", BUILT)
        snapshots = first.client.get(f"/v1/volumes/{APP}/snapshots")["snapshots"]
        assert "move" not in [each["reason"] for each in snapshots]
        old, standby, _ = wait_for_copies(mesh, 3)
        wait_until_ready(standby, 2)
        assert len(standby.client.get(f"/v1/apps/{APP}")["placed"]) == 1
        port, ready_at = ask(standby, APP, "/port"), time.time()
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            old.destroy()
            cut_at = time.monotonic()
            writer.wait_for_more()
            print(f"the app took no writes for {longest_pause_s(writer, cut_at):.1f} s after a power cut")
            assert int(ask(standby, APP, "/built")) <= ready_at
            assert ask(standby, APP, "/port") == port
            new = ask(standby, APP, "/node")
            wait_until("the process has followed", lambda: f"on {new} is healthy" in why(standby, f"{APP}-worker"))
            assert old.up().status == 0
            assert old in wait_for_copies(mesh, 3)[1:]
            wait_until_ready(standby, 2)
            writer.check(standby)


def test_an_existing_volume_follows_each_change_of_replicate(mesh):
    with logs_on_failure(mesh):
        node = mesh.start(1)[0]
        assert "only one always-on node" in deploy(node, mesh, "replicate: true, snapshots: off")
        with Writer(mesh, APP) as writer:
            writer.wait_for_more()
            mesh.add()
            mesh.settle()
            wait_until("the owner is asked", lambda: f"`freecloud volumes snapshot {APP}`" in why(node))
            run(node, "volumes", "snapshot", APP)
            wait_for_copies(mesh, 2)
            assert "replicated on" in deploy(node, mesh, "")
            assert "takes effect" in deploy(node, mesh, "replicate: false")
            wait_until("the volume is plain", lambda: not is_replicated(node), RECOVERY_S)
            writer.wait_for_more()
            writer.check(node)
        wait_until("the stores are deleted", lambda: not list(mesh.folder.glob("*/volumes/*/stores/*")))


def test_an_app_at_zero_replicas_fails_over_with_the_build_for_its_new_secret(mesh):
    more = "build: echo $WORD $(date +%s) > built\nsecrets: [WORD]\n"
    more += "autoscale: {min: 0, max: 1, requests: 20, cooldown: 2s}\n"
    with logs_on_failure(mesh):
        first = mesh.start(3)[0]
        assert first.run("secrets", "set", "WORD", stdin="old").status == 0
        deploy(first, mesh, "replicate: true", more)
        old, standby, _ = wait_for_copies(mesh, 3)
        ask(standby, APP, "/add/1")
        wait_until("the app has no replica", lambda: not standby.client.get(f"/v1/apps/{APP}")["placed"], RECOVERY_S)
        assert first.run("secrets", "set", "WORD", stdin="new").status == 0

        def prepared():
            return [path.read_text().split()[0] for path in mesh.folder.glob("*/apps/.standby/*/work/built")]

        wait_until("both standbys have built again", lambda: prepared() == ["new", "new"], RECOVERY_S)
        ready_at = time.time()
        old.destroy()
        assert ask(standby, APP, "/notes", timeout=60) == [1]
        word, built_at = ask(standby, APP, "/built").split()
        assert (word, int(built_at) <= ready_at) == ("new", True)


def test_a_drain_hands_over_a_stopped_app_and_replaces_a_standby(mesh):
    with logs_on_failure(mesh):
        deploy(mesh.start(4)[0], mesh, "replicate: true")
        primary, standby, _ = wait_for_copies(mesh, 3)
        ask(standby, APP, "/add/1")
        run(standby, "apps", "stop", APP)
        run(standby, "nodes", "drain", primary.name, "--wait")
        assert primary not in wait_for_copies(mesh, 3)
        wait_until_ready(standby, 2)
        run(standby, "apps", "start", APP)
        assert ask(standby, APP, "/notes") == [1]
        wait_until("its prepared release is deleted", lambda: not list(primary.home.glob("apps/.standby/*")))
