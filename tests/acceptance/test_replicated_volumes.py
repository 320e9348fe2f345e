"""An app with a replicated volume keeps every synced write when its node dies, stops or restarts."""

from __future__ import annotations

import shutil
import signal
import time
from contextlib import ExitStack

import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from daemon.local.app_processes import stop_shims
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.leftovers import members_in
from tests.e2e.mounts import fill, small_disk
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.notes_app import Writer, ask, writers
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.postgres_clients import send_signal
from tests.e2e.replicated_volumes import (
    APP,
    check,
    deploy,
    logs_on_failure,
    longest_pause_s,
    require_mounts,
    wait_for_copies,
)
from tests.e2e.shutdown import AS_SERVICE, shutting_down
from tests.tools.restic import search_path

pytestmark = pytest.mark.deadline(600)


@pytest.fixture
def mesh():
    require_mounts()
    with scratch() as folder, cluster(folder) as made:
        yield made
    wait_until("no member is left", lambda: not members_in(folder), 5)


def start(mesh, count, more=""):
    """Start a mesh with the app, and return the nodes of its members, the primary's first."""
    deploy(mesh.start(count)[0], mesh.folder, more)
    return wait_for_copies(mesh, count)


def run(node, *words):
    done = node.run(*words)
    assert done.status == 0, done.err
    return done


def stop_daemon(node):
    node.signal_daemon(signal.SIGTERM)
    wait_until("the daemon has stopped", lambda: node.pid is None)


def survive_power_cut(mesh, writer, old, standby):
    """Cut the power of the primary's node, see the app return on another, and let the node rejoin."""
    writer.wait_for_more()
    old.destroy()
    cut_at = time.monotonic()
    writer.wait_for_more()
    print(f"the app took no writes for {longest_pause_s(writer, cut_at):.1f} s after a power cut")
    check(writer, standby)
    assert ask(standby, APP, "/node") != old.name
    assert old.up().status == 0
    assert old in wait_for_copies(mesh, len(mesh.nodes))[1:]


def test_the_app_returns_by_itself_after_a_power_cut_and_moves_back(mesh):
    with logs_on_failure(mesh):
        old, standby, _ = start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            survive_power_cut(mesh, writer, old, standby)
            began = time.monotonic()
            run(standby, "volumes", "move", APP, old.name)
            writer.wait_for_more()
            print(f"the app took no writes for {longest_pause_s(writer, began):.1f} s during a move")
            assert ask(standby, APP, "/node") == old.name
            check(writer, standby)
            assert not writer.overlaps


@pytest.mark.nightly
@pytest.mark.default_timing
def test_a_restart_of_the_daemon_leaves_the_app_and_its_primary_running(mesh):
    with logs_on_failure(mesh):
        primary, standby, _ = start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            before = ask(standby, APP, "/run"), members_in(primary.home)
            stop_daemon(primary)
            time.sleep(15)  # longer than the leader's patience and the primary's usual lease
            assert primary.up().status == 0
            writer.wait_for_more()
            assert (ask(standby, APP, "/run"), members_in(primary.home)) == before
            stop_daemon(standby)
            wait_until("the standby's process has ended", lambda: not members_in(standby.home))
            writer.wait_for_more()
            assert standby.up().status == 0
            assert wait_for_copies(mesh, 3)[0] is primary
            check(writer, standby)
        stop_daemon(primary)
        assert stop_shims(Home(primary.home))  # as `service uninstall` and `disk move` do
        assert not members_in(primary.home)


@pytest.mark.nightly
def test_a_killed_primary_starts_again_and_a_missing_store_is_not_replaced_by_an_empty_one(mesh):
    with logs_on_failure(mesh):
        primary, standby, _ = start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            before = ask(standby, APP, "/run")
            send_signal(members_in(primary.home), signal.SIGKILL)
            wait_until("the app has restarted", lambda: ask(standby, APP, "/run") != before)
            writer.wait_for_more()
            check(writer, standby)
            assert wait_for_copies(mesh, 3)[0] is primary
            (store,) = (primary.home / "volumes" / APP / "stores").iterdir()
            shutil.rmtree(store.rename(mesh.folder / "lost"))
            send_signal(members_in(primary.home), signal.SIGKILL)
            wait_until("a standby has taken over", lambda: ask(standby, APP, "/node") != primary.name)
            assert primary in wait_for_copies(mesh, 3)[1:]
            check(writer, standby)
            assert not writer.overlaps


@pytest.mark.nightly
def test_down_and_a_shutdown_hand_over_and_a_removal_deletes_the_stores(mesh, tmp_path):
    mesh.environment |= AS_SERVICE | {"PATH": f"{tmp_path}:{search_path()}"}
    with logs_on_failure(mesh):
        start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            for way in ("down", "down --now", "shutdown"):
                primary, standby, _ = wait_for_copies(mesh, 3)
                writer.wait_for_more()
                began = time.monotonic()
                if way == "shutdown":
                    with shutting_down(tmp_path):
                        stop_daemon(primary)
                else:
                    assert "stays down" not in run(primary, *way.split()).err
                wait_until("its member has ended", lambda: not members_in(primary.home), 5)  # noqa: B023
                assert standby.client.get("/v1/volumes")["volumes"][0]["node"] != primary.name
                writer.wait_for_more()
                print(f"the app took no writes for {longest_pause_s(writer, began):.1f} s during a {way}")
                check(writer, standby)
                assert primary.up().status == 0
            assert not writer.overlaps
        wait_for_copies(mesh, 3)
        run(standby, "apps", "remove", APP, "--yes")
        run(standby, "volumes", "rm", APP, "--yes")
        wait_until("the stores are deleted", lambda: not list(mesh.folder.glob("*/volumes/*/stores/*")))
        assert not members_in(mesh.folder)


@pytest.mark.nightly
def test_a_primary_whose_disk_is_full_is_replaced_and_rejoins(mesh):
    with logs_on_failure(mesh), ExitStack() as disks:
        for node in mesh.start(3):
            disks.enter_context(small_disk(node.home / "volumes", 400 << 20))
        deploy(mesh.nodes[0], mesh.folder)
        primary, standby, _ = wait_for_copies(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            filler = fill(primary.home / "volumes")
            wait_until("a standby has taken over", lambda: ask(standby, APP, "/node") != primary.name, 180)
            writer.wait_for_more()
            check(writer, standby)
            filler.unlink()
            assert primary in wait_for_copies(mesh, 3)[1:]
            assert not writer.overlaps


@pytest.mark.nightly
@pytest.mark.default_timing
def test_the_main_node_of_two_goes_on_without_the_second(mesh):
    with logs_on_failure(mesh):
        start(mesh, 2)
        main, second = mesh.nodes
        with Writer(mesh, APP, per_node=True) as writer:
            for holder in (main, second):
                if wait_for_copies(mesh, 2)[0] is not holder:
                    run(main, "volumes", "move", APP, holder.name)
                assert wait_for_copies(mesh, 2)[0] is holder
                writer.wait_for_more()
                second.destroy()
                cut_at = time.monotonic()
                writer.wait_for_more()
                print(f"no writes for {longest_pause_s(writer, cut_at):.1f} s with the primary on {holder.name}")
                check(writer, main)
                assert second.up().status == 0
            wait_for_copies(mesh, 2)
            assert not writer.overlaps


@pytest.mark.nightly
@pytest.mark.default_timing
def test_an_isolated_node_stops_the_app_before_another_starts_it():
    require_mounts()
    if lacking := missing():
        pytest.skip(lacking)
    with scratch() as folder, network_cluster(folder) as mesh, logs_on_failure(mesh):
        primary, *others = start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            old = writers(APP, folder)
            mesh.cut([primary], others)
            wait_until("the old process has ended", lambda: not old & writers(APP, folder))
            assert ask(others[0], APP, "/node") != primary.name
            mesh.heal()
            assert primary in wait_for_copies(mesh, 3)[1:]
            writer.wait_for_more()
            check(writer, primary)
            assert not writer.overlaps


@pytest.mark.nightly
@pytest.mark.default_timing
def test_the_nodes_of_an_ordinary_user_fail_over(mesh, tmp_path):
    shutil.chown(mesh.folder, OWNER, OWNER)
    mesh.environment |= {"HOME": str(mesh.folder), "FREECLOUD_PACKAGE_MIRROR": "none"}
    mesh.prefix = as_ordinary_user(tmp_path / "etc", has_fuse=True)
    with logs_on_failure(mesh):
        old, standby, _ = start(mesh, 3)
        with Writer(mesh, APP, per_node=True) as writer:
            survive_power_cut(mesh, writer, old, standby)
            assert not writer.overlaps
