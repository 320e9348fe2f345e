"""By default a volume is replicated once the mesh allows it, and stays plain without a warning otherwise."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.acceptance.test_replicated_volumes import mesh, run
from tests.acceptance.test_upgraded_data import wait_upgraded
from tests.e2e import notes_app
from tests.e2e.cluster import wait_until
from tests.e2e.leftovers import members_in
from tests.e2e.notes_app import Writer, ask
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.replicated_volumes import APP, RECOVERY_S, logs_on_failure, wait_for_copies
from tests.old_versions import LAST_RELEASE

__all__ = ["mesh"]

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

COUNTS_STARTS = 'open("data/starts", "a").write("x")\n' + notes_app.SOURCE.replace(
    "ROUTES = {", 'ROUTES = {\n    "starts": lambda: os.path.getsize("data/starts"),'
)


def deploy(node, mesh, name=APP, volume=""):
    done = notes_app.deploy(node, mesh.folder, name, volume, code=COUNTS_STARTS)
    return done.out + done.err


def warnings_about_volumes(node):
    return [each for each in node.status()["warnings"] if "volume" in each]


def test_one_node_keeps_a_plain_folder_which_a_second_node_converts_with_one_restart(mesh):
    with logs_on_failure(mesh):
        (node,) = mesh.start(1)
        assert "replicated" not in deploy(node, mesh) + run(node, "volumes", "list").out
        assert not members_in(mesh.folder) and not warnings_about_volumes(node)
        with Writer(mesh, APP) as writer:
            writer.wait_for_more()
            mesh.add()
            while "replication" not in node.client.get("/v1/volumes")["volumes"][0]:
                run(node, "apps", "exec", APP, "-n", "--", "sleep", "3")  # the restart must not end it
            assert wait_for_copies(mesh, 2)[0] is node
            writer.wait_for_more()
            writer.check(node)
        assert ask(node, APP, "/starts") == 2
        assert not warnings_about_volumes(node)
        assert "would wait for a recovery, and keep every synced write" in deploy(node, mesh)


def test_an_upgrade_converts_with_one_restart_and_asks_if_snapshots_are_off(mesh):
    use_released_version(mesh, mesh.folder, LAST_RELEASE)
    with logs_on_failure(mesh):
        first = mesh.start(3)[0]
        mesh.wait_voters()
        deploy(first, mesh)
        deploy(first, mesh, "unsaved", "snapshots: off")
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            for node in mesh.nodes:
                upgrade(node)
                mesh.settle()
            wait_upgraded(mesh)
            old, standby, _ = wait_for_copies(mesh, 3)
            writer.wait_for_more()
            assert [ask(standby, app, "/starts") for app in (APP, "unsaved")] == [2, 1]
            (question,) = warnings_about_volumes(standby)
            assert "`freecloud volumes snapshot unsaved`" in question
            old.destroy()
            writer.wait_for_more()
            writer.check(standby)


def test_nodes_without_fuse_say_so_without_a_warning(mesh, tmp_path):
    shutil.chown(mesh.folder, OWNER, OWNER)
    mesh.environment |= {"HOME": str(mesh.folder), "FREECLOUD_PACKAGE_MIRROR": "none"}
    mesh.prefix = as_ordinary_user(tmp_path / "etc", has_fuse=False)
    with logs_on_failure(mesh):
        node = mesh.start(2)[0]
        if "can mount replicated volumes" in node.run("doctor").out:
            pytest.skip("this machine lets every user open /dev/fuse")
        assert "would stop, and may lose recent writes" in deploy(node, mesh)
        home = ask(node, APP, "/node")
        wait_until("status has a hint", lambda: "/dev/fuse" in " ".join(node.status()["suggestions"]), RECOVERY_S)
        assert node.status()["tolerance"]["volumes_need"] == [home]
        assert not warnings_about_volumes(node) and not members_in(mesh.folder)
        for each in mesh.nodes:
            findings = json.loads(each.run("doctor", "--json").out)["findings"]
            assert all(finding["ok"] for finding in findings if "replicated" in finding["text"])
