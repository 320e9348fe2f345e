"""A restore, a clone and a rename end in the old state or the new one, whenever their node is killed.

RESTORE_ROUNDS and RESTORE_SEED choose the moments.
"""

from __future__ import annotations

import os
import random
import time

import pytest

from tests.e2e.cluster import cluster, wait_until
from tests.e2e.ledger_app import LedgerApp
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic

ROUNDS, SEED = int(os.environ.get("RESTORE_ROUNDS", "3")), int(os.environ.get("RESTORE_SEED", "1"))

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(600 * ROUNDS)]


@pytest.fixture(params=["built-in", "postgres"])
def app(request, tmp_path):
    require_restic()
    with cluster(tmp_path / "mesh") as made:
        made.environment |= mirror_environment()
        app = LedgerApp(made.start(1)[0], "shop", request.param)
        app.deploy(tmp_path / "shop", "1")
        app.add("a")
        app.deploy(tmp_path / "shop", "2")
        app.add("b")
        yield app


def timed(app, *words):
    began = time.monotonic()
    app.run("apps", *words)
    return time.monotonic() - began


def interrupt(node, words, after_s, *, repeats):
    """Kill the node during a command. Then repeat the command, or leave it to the mesh."""
    with node.begin("apps", *words) as command:
        time.sleep(after_s)
        node.kill_daemon()
        output = command.communicate()
    print(f"killed `{' '.join(words)}` after {after_s:.1f} s: {''.join(filter(None, output)).splitlines()[-2:]}")
    node.up()
    if repeats and command.returncode:
        repeated = node.run("apps", *words)
        assert not repeated.status or "another app or project has it" in repeated.err or "removed" in repeated.err


def wait_until_running(node, name):
    wait_until(f"{name} runs", lambda: node.client.get(f"/v1/apps/{name}")["healthy"], limit_s=400)


def names(node):
    return {each["name"] for each in node.client.get("/v1/apps")["apps"]}


def is_busy(node, name):
    """Check whether the mesh has an unfinished operation, which refuses a rollback."""
    return "is in progress" in node.run("apps", "rollback", name, "--plan").err


def test_a_killed_restore_leaves_the_old_state_or_the_new_one(app):
    rng, states = random.Random(SEED), {"1": ("1", ["a"]), "2": ("2", ["a", "b"])}
    duration_s = timed(app, "restore", "shop", "--to", "1", "--yes")
    for number in range(ROUNDS):
        before = app.version(), app.entries()
        target = "2" if before == states["1"] else "1"
        words, repeats = ("restore", "shop", "--to", target, "--yes"), number % 2 == 0
        interrupt(app.node, words, rng.uniform(0, duration_s), repeats=repeats)
        wait_until("the restore has ended", lambda: not is_busy(app.node, "shop"), limit_s=400)
        wait_until_running(app.node, "shop")
        assert (app.version(), app.entries()) in ([states[target]] if repeats else [states[target], before])


def test_a_killed_clone_is_whole_or_absent(app):
    rng, duration_s = random.Random(SEED), timed(app, "clone", "shop", "first")
    for number in range(ROUNDS):
        copy, repeats = LedgerApp(app.node, f"copy{number}", app.engine), number % 2 == 0
        interrupt(app.node, ("clone", "shop", copy.name), rng.uniform(0, duration_s), repeats=repeats)
        wait_until("the clone has ended", lambda name=copy.name: not is_busy(app.node, name), limit_s=400)
        if copy.name not in names(app.node):
            assert not repeats
            app.run("apps", "clone", "shop", copy.name)
        wait_until_running(app.node, copy.name)
        assert copy.entries() == app.entries() == ["a", "b"]
        app.run("apps", "stop", copy.name)


def test_a_killed_rename_leaves_the_app_under_one_of_its_names(app):
    rng, node, duration_s, name = random.Random(SEED), app.node, timed(app, "rename", "shop", "first"), "first"
    for number in range(ROUNDS):
        new, repeats = f"name{number}", number % 2 == 0
        interrupt(node, ("rename", name, new), rng.uniform(0, duration_s), repeats=repeats)
        wait_until(
            "the rename has ended", lambda both=(name, new): not any(is_busy(node, n) for n in both), limit_s=400
        )
        assert names(node) in ([{new}] if repeats else [{new}, {name}])
        (name,) = names(node)
        renamed = LedgerApp(node, name, app.engine)
        renamed.bucket = app.bucket
        wait_until_running(node, name)
        assert renamed.entries() == ["a", "b"]
