"""What `deploy`, `down`, `nodes`, `status` and `volumes recover` do and say when a volume's node goes away."""

import signal
import tarfile
from functools import partial

import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.acceptance.test_client_disconnects import Call, hang_up, new_token
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.notes_app import ask, deploy_plain
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_down_saves_the_volume_and_a_recovery_continues_from_there(tmp_path):
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        nodes = mesh.start(3)
        deploy_plain(nodes[0], tmp_path, "notes")
        name = run_volumes(nodes[0], "list")["volumes"][0]["node"]
        home, node, third = sorted(nodes, key=lambda each: (each.name != name, each is not mesh.leader()))
        volumes, notes = partial(run_volumes, node), partial(ask, node, "notes")
        assert "holds the volumes as they are now" in node.run("apps", "set", "notes", "env.MODE=a").err
        assert "the volumes are not rolled back; snapshot" in node.run("apps", "rollback", "notes").err
        wait_until("the rollback has ended", lambda: node.client.get("/v1/apps/notes")["state"] == "stable")

        third.signal_daemon(signal.SIGSTOP)  # so that the move cannot end
        moving = node.begin("volumes", "move", "notes", third.name)
        wait_until("the move has begun", lambda: node.client.get("/v1/volumes")["operations"])
        assert volumes("cancel", "notes")["node"] == third.name
        third.signal_daemon(signal.SIGCONT)
        assert "it was cancelled" in moving.communicate()[1]

        notes("/add/7")
        assert "notes stays down until this node is back" in home.run("down").err
        wait_until("status warns", lambda: f"the volumes of notes are on {name}" in node.run("status").err)
        wait_until("one advice", lambda: f"`freecloud nodes replace {name} --gone`" in node.run("status").err)
        assert "freecloud volumes recover notes" in " ".join(node.status()["warnings"])
        assert f"freecloud nodes replace {name}" in node.run("nodes", "remove", name).err
        assert "a recovery loses the writes after" in node.run("volumes", "recover", "notes").err
        assert volumes("recover", "notes", "--to", node.name, "--yes")["node"] == node.name
        assert notes("/notes") == [7]

        home.up()
        wait_until("the old node is back", lambda: volumes("list")["set_aside"][0]["node_up"])
        assert "keeps a former folder of the volume notes/data" in node.run("status").err
        with tarfile.open(volumes("export", "notes", "--set-aside", "-o", tmp_path)["path"]) as archive:
            assert "notes.db" in archive.getnames()
        assert volumes("rm", "notes", "--set-aside", "--yes")["set_aside"][0]["node"] == name

        assert "1 volume" in third.run("nodes", "drain", node.name, "--wait").err
        assert volumes("list")["volumes"][0]["node"] != node.name
        assert notes("/notes") == [7]


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_an_operation_continues_when_its_caller_hangs_up_but_half_an_upload_changes_nothing(tmp_path):
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        node = mesh.start(3)[0]
        deploy_plain(node, tmp_path, "notes")
        ask(node, "notes", "/add/1")
        token, number = new_token(node), run_volumes(node, "snapshot", "notes")["snapshot"]
        ask(node, "notes", "/add/2")
        for call in (
            Call("POST", "/v1/volumes/notes/snapshots", "{}", until="saving"),
            Call("GET", f"/v1/volumes/notes/export?snapshot={number}", until="x-tar"),
            Call("POST", "/v1/volumes/notes/restore", f'{{"snapshot": {number}}}', until="phase"),
            Call("POST", "/v1/volumes/notes/import", "\0" * 1024, missing=1000),
            Call("POST", "/v1/volumes/notes/move", "{}", until="phase"),
            Call("POST", "/v1/volumes/notes/recover", '{"force": true}', until="phase"),
        ):
            hang_up(node, token, call, rudely=True)
            wait_until("the operation has ended", lambda: not node.client.get("/v1/volumes")["operations"], 120)
        assert ask(node, "notes", "/notes") == [1]
        events = {each["kind"] for each in node.client.lines("GET", "/v1/events")}
        assert {"volume.restored", "volume.moved", "volume.recovered"} <= events
        assert "volume.importing" not in events
        assert not any("Traceback" in Home(each.home).daemon_log.read_text() for each in mesh.nodes)
