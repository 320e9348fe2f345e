"""Shared folders on real daemons: processes and containers, on root's node and on an ordinary user's."""

from __future__ import annotations

import errno
import os
import pty
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.client import Client
from mesh.errors import RefusedError
from tests.e2e import images, registry
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, Done, cluster, command_environment, freecloud, wait_until
from tests.e2e.git_server import git_server
from tests.e2e.mounts import small_disk
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.reference import PATIENT, missing, reference_mesh
from tests.e2e.removed_apps import purge_removed
from tests.tools.schema_check import misfits_printed

MISSING = images.missing() or registry.missing()
pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING or "")

CAP_SETFCAP = 31
SERVER = "command: python -m http.server $PORT --bind 127.0.0.1\n"
HTTPD = "[sh, -c, \"trap 'exit 0' TERM; httpd -f -p 8000 -h /media & wait\"]"


@contextmanager
def started(nodes: int, *flags: str) -> Iterator[Cluster]:
    with (
        scratch() as folder,
        registry.registry(folder / "registry", password=False) as server,
        cluster(folder) as made,
    ):
        images.make_image(folder / "box")
        server.push(folder / "box", "library/box:1")
        made.environment |= server.environment
        made.start(nodes, *flags)
        yield made


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with started(2) as made:
        yield made


@pytest.fixture
def node(mesh: Cluster) -> Iterator[Daemon]:
    node = mesh.nodes[0]
    yield node
    for project in node.client.get("/v1/projects")["projects"]:
        run(node, "projects", "rm", project["name"])
    for app in node.client.get("/v1/apps")["apps"]:
        run(node, "apps", "remove", app["name"], "--yes")
    for each in mesh.nodes:
        listed = each.client.get("/v1/folders")
        for share in (share for share in listed["shares"] if share["node"] == listed["node"]):
            run(each, "shares", "remove", "--force", share["path"])
    purge_removed(node)


def run(node: Daemon, *words: str) -> Done:
    done = node.run(*words)
    assert done.status == 0, done.out + done.err
    return done


def refused(node: Daemon, *words: str) -> str:
    done = node.run(*words)
    assert done.status != 0, done.out + done.err
    return done.err


def write(folder: Path, files: dict[str, str], owner: int = OWNER) -> Path:
    """Create a folder that only its owner can enter."""
    folder.mkdir(mode=0o700, exist_ok=True)
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for path in (folder, *folder.rglob("*")):
        os.chown(path, owner, owner, follow_symlinks=False)
    return folder


def deploy(node: Daemon, folder: Path, manifest: str) -> Done:
    return run(node, "deploy", str(write(folder, {"app.yaml": manifest})))


def page(node: Daemon, app: str, path: str) -> str:
    return wait_until(f"{app} serves {path}", lambda: (got := node.get(app, path))[0] == 200 and got[2]).decode()


def shell(node: Daemon, app: str, script: str) -> Done:
    return node.run("apps", "exec", app, "--", "sh", "-c", script)


def replicas(node: Daemon, app: str) -> list[dict]:
    return node.client.get(f"/v1/apps/{app}")["placed"]


def wait_for_detail(node: Daemon, app: str, text: str) -> None:
    wait_until(f"{app} reports {text}", lambda: any(text in each["detail"] for each in replicas(node, app)))


def state_of(folder: Path) -> dict[Path, tuple]:
    paths = (folder, *folder.rglob("*"))
    return {p: (p.lstat().st_mode, p.lstat().st_uid, p.lstat().st_gid, p.lstat().st_ctime_ns) for p in paths}


def check_confined(node: Daemon, app: str, inside: str, media: Path, files: Path, owner: int) -> None:
    """Check an app that has `media` read-only and `files` writable, both in the folder `inside`."""
    new, song, made = f"{inside}files/by-{app}", f"{inside}media/song", files / f"by-{app}"
    (outside := files.parent / "outside").write_text("private")
    attempts = {
        f"touch {inside}media/new": "Read-only file system",
        f"rm {song}": "Read-only file system",
        f"chmod 666 {song}": "Read-only file system",
        f"chmod u+s {new}": "Operation not permitted",
        f"chmod 2755 {new}": "Operation not permitted",
        f"ln -s {outside} {new}-link && cat {new}-link": "No such file or directory",
        f"cat {inside}files/../outside": "No such file or directory",
    }
    done = shell(node, app, "; ".join([f"cat {song}; echo made > {new}; chmod 750 {new}", *attempts, "true"]))
    assert (done.out, [line.rpartition(": ")[2] for line in done.err.splitlines()]) == ("la", [*attempts.values()])
    assert (made.read_text(), made.stat().st_uid, stat.S_IMODE(made.stat().st_mode)) == ("made\n", owner, 0o750)
    assert [path.name for path in media.iterdir()] == ["song"]


def test_a_process_and_a_container_use_the_real_folders_and_leave_them_as_they_were(
    mesh: Cluster, node: Daemon, tmp_path: Path
) -> None:
    other = mesh.nodes[1]
    media, files = write(tmp_path / "media", {"song": "la"}), write(tmp_path / "files", {})
    assert not misfits_printed("shares add", run(other, "shares", "add", str(media), "--json").out)
    run(other, "shares", "add", str(files), "--writable")
    wait_until("the shares are gossiped", lambda: len(node.client.get("/v1/folders")["shares"]) == 2)

    done = deploy(node, tmp_path / "web", f"name: web\n{SERVER}folders: {{media: {media}, files: {files}}}\n")
    assert f"n2 shares {media} read-only" in done.err
    compose = f"services:\n  box:\n    image: box:1\n    command: {HTTPD}\n"
    compose += f"    volumes: [{media}:/media:ro, {files}:/files]\n"
    run(node, "deploy", str(write(tmp_path / "home", {"compose.yaml": compose})), "--compose")

    (files / "fresh").write_text("just now")
    assert page(node, "web", "/files/fresh") == "just now"
    for app, inside in (("web", ""), ("home-box", "/")):
        assert [each["node"] for each in replicas(node, app)] == ["n2"]
        check_confined(node, app, inside, media, files, OWNER)
    listed = run(node, "shares", "list", "--json")
    assert not misfits_printed("shares list", listed.out)
    assert [each["apps"] for each in listed.json["shares"]] == [["home-box", "web"]] * 2
    assert "mounted by home-box, web" in refused(other, "shares", "remove", str(files))

    before = state_of(media) | state_of(files)
    run(node, "apps", "remove", "web", "--yes")
    run(node, "projects", "rm", "home")
    wait_until("the replicas are deleted", lambda: not list((other.home / "apps").glob("*-*")))
    assert not misfits_printed("shares remove", run(other, "shares", "remove", str(files), "--json").out)
    assert state_of(media) | state_of(files) == before


@pytest.mark.parametrize("kind", ["container", pytest.param("process", marks=pytest.mark.nightly)])
def test_an_app_is_not_root_in_a_share_of_roots(node: Daemon, tmp_path: Path, kind: str) -> None:
    media = write(tmp_path / "media", {"song": "la", "key": "private"}, owner=0)
    files = write(tmp_path / "files", {"db/rows": "old\n"}, owner=0)
    modes = {media: 0o755, media / "song": 0o644, media / "key": 0o640}
    for path, mode in (modes | {files: 0o755, files / "db": 0o700, files / "db/rows": 0o600}).items():
        path.chmod(mode)
    run(node, "shares", "add", str(media))
    assert "chown -R 65533:65533" in refused(node, "shares", "add", str(files), "--writable")
    os.chown(files, 65533, 65533)
    run(node, "shares", "add", str(files), "--writable")
    start, inside = ("image: box:1\n", "/") if kind == "container" else (SERVER, "")
    deploy(node, tmp_path / "web", f"name: web\n{start}folders: {{{inside}media: {media}, {inside}files: {files}}}\n")
    steps = "cp media/song files/new && cat files/new"
    attempts = {
        "cat files/db/rows": "Permission denied",
        "cat media/key": "Permission denied",
        "chmod u+s files/new": "Operation not permitted",
        "mknod files/disk b 7 0": "Operation not permitted",
    }
    done = shell(node, "web", "; ".join([f"cd {inside or '.'}", steps, *attempts, "true"]))
    errors = [line.rpartition(": ")[2] for line in done.err.splitlines()]
    assert (done.out, errors) == ("la", [*attempts.values()])
    assert ((files / "new").read_text(), (files / "new").stat().st_mode & stat.S_ISUID) == ("la", 0)
    assert [path.stat().st_uid for path in (media, files / "db", files / "new")] == [0, 0, 65533]
    os.chown(media / "key", 65533, 65533)  # the step that an upgrade names
    assert shell(node, "web", f"cat {inside}media/key").out == "private"
    if kind == "process":  # bubblewrap needs openat2, with which the app could create a setuid file
        call = "import ctypes; ctypes.CDLL(None, use_errno=True).syscall(437, 0, 0, 0, 0); print(ctypes.get_errno())"
        assert run(node, "apps", "exec", "web", "--", "python", "-c", call).out == f"{errno.ENOSYS}\n"


@pytest.mark.nightly
def test_a_link_or_a_parent_path_does_not_lead_out_of_a_share(node: Daemon, tmp_path: Path) -> None:
    files, outside = write(tmp_path / "files", {"real/a": "a"}), write(tmp_path / "outside", {"secret": "private"})
    run(node, "shares", "add", str(files), "--writable")
    for source, error in ((f"{files}/../outside", "without `..`"), (outside, f"no node shares {outside}")):
        write(tmp_path / "web", {"app.yaml": f"name: web\n{SERVER}folders: {{data: {source}}}\n"})
        assert error in refused(node, "deploy", str(tmp_path / "web"))

    deploy(node, tmp_path / "web", f"name: web\n{SERVER}folders: {{data: {files}/real}}\n")
    (files / "real").rename(files / "moved")
    (files / "real").symlink_to(outside)
    wait_for_detail(node, "web", "waiting for a folder: cannot open")
    assert "symbolic link" in shell(node, "web", "cat data/secret").err
    assert "symbolic link" in refused(node, "shares", "add", str(files / "real"))
    (files / "real").unlink()
    assert shell(node, "web", "ls data").out == ""
    assert (files / "real").stat().st_uid == OWNER


@pytest.mark.nightly
def test_an_app_waits_for_its_disk_across_a_power_cut_and_loses_a_removed_share(node: Daemon, tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with small_disk(disk, 1 << 20):
        run(node, "shares", "add", str(write(disk, {"films/a": "first"})), "--writable")
        deploy(node, tmp_path / "web", f"name: web\n{SERVER}folders: {{data: {disk}/films}}\n")
        assert page(node, "web", "/data/a") == "first"
    wait_for_detail(node, "web", "waiting for a folder: no disk is mounted at")
    node.destroy()
    assert node.up().status == 0
    wait_for_detail(node, "web", "waiting for a folder: no disk is mounted at")
    assert f"the share {disk} is not available: no disk is mounted at {disk}" in node.status()["warnings"]
    assert list(disk.iterdir()) == []
    with small_disk(disk, 1 << 20):
        write(disk, {"films/b": "second"})
        assert page(node, "web", "/data/b") == "second"
        run(node, "shares", "add", str(disk))
        wait_for_detail(node, "web", "is now shared read-only")
        assert page(node, "web", "/data/b") == "second"
        assert "Read-only" in shell(node, "web", "touch data/new").err
        run(node, "shares", "remove", str(disk), "--force")
        wait_for_detail(node, "web", "waiting for a folder")
        assert node.get("web", "/data/b")[0] != 200
        assert any("no longer shares" in each for each in node.status()["warnings"])


@pytest.mark.nightly
def test_an_update_never_has_two_writers_and_a_backup_names_the_folder(
    mesh: Cluster, node: Daemon, tmp_path: Path
) -> None:
    other, files = mesh.nodes[1], write(tmp_path / "files", {})
    run(other, "shares", "add", str(files), "--writable")
    script = "echo start >> data/log; trap 'sleep 1; echo stop >> data/log; exit' TERM; sleep 1000 & wait"
    manifest = f'name: job\nkind: worker\ncommand: "{script}"\nfolders: {{data: {files}}}\n'
    deploy(other, tmp_path / "job", manifest + "release_command: touch data/released\n")
    manifest += "processes: {side: 'touch data/side; exec sleep 1000'}\n"
    deploy(node, tmp_path / "job", manifest)
    run(node, "apps", "restart", "job")
    assert (files / "log").read_text().split() == ["start", "stop", "start", "stop", "start"]
    assert (files / "released").exists()
    assert (files / "side").exists()
    assert "more than one replica" in refused(node, "apps", "scale", "job", "--replicas", "2")

    (passphrase := tmp_path / "passphrase").write_text("a long enough passphrase")
    done = node.run("backup", "create", str(tmp_path / "saved"), "--passphrase-file", str(passphrase))
    assert (done.status, f"left out the shared folders n2:{files}" in done.err) == (0, True), done.err

    mesh.add()
    mesh.settle()
    run(other, "down")
    wait_until("the app has stopped", lambda: (files / "log").read_text().split()[-1] == "stop")
    assert other.up().status == 0
    wait_until("the app runs again", lambda: (files / "log").read_text().split()[-1] == "start")
    assert [each["node"] for each in replicas(node, "job")] == ["n2"]


@pytest.mark.nightly
def test_a_container_has_the_user_ids_of_the_machine(node: Daemon, tmp_path: Path) -> None:
    files = write(tmp_path / "files", {})
    run(node, "shares", "add", str(files), "--writable")
    services = {"named": f'user: "{OWNER}:{OWNER}"', "switching": f"environment: {{PUID: {OWNER}}}"}
    compose = "".join(
        f"  {name}:\n    image: box:1\n    command: {HTTPD}\n    volumes: [{files}:/media]\n    {line}\n"
        for name, line in services.items()
    )
    run(node, "deploy", str(write(tmp_path / "ids", {"compose.yaml": f"services:\n{compose}"})), "--compose")
    assert shell(node, "ids-named", "touch /media/a; stat -c %u /media/a").out == f"{OWNER}\n"
    assert shell(node, "ids-switching", f"touch /media/b /media/c; chown {OWNER} /media/b").status == 0
    assert [(files / name).stat().st_uid for name in "ab"] == [OWNER, OWNER]
    assert (files / "c").stat().st_uid > 65535

    (files / "a").chmod(0o4755)
    done = shell(node, "ids-switching", "cp /media/a /media/copy; grep CapBnd /proc/self/status")  # by `open`'s mode
    assert ("Operation not permitted" in done.err, (files / "copy").exists()) == (True, False)
    assert not int(done.out.split()[1], 16) >> CAP_SETFCAP & 1

    write(files, {"index.html": "one file"})
    flags = ("--name", "one", "--port", "8000", "--mount", f"{files}/index.html:/www/index.html:ro")
    run(node, "deploy", "--image", "box:1", *flags)
    assert page(node, "one", "/") == "one file"
    run(node, "deploy", "--image", "box:1", "--name", "one")
    assert page(node, "one", "/") == "one file"


@pytest.mark.nightly
def test_an_images_own_user_owns_the_folder_also_after_a_restore(tmp_path: Path) -> None:
    inbox = write(tmp_path / "inbox", {"index.html": "scan"}, owner=images.APP_ID)
    (passphrase := tmp_path / "passphrase").write_text("a long enough passphrase")
    archive = (str(tmp_path / "saved"), "--passphrase-file", str(passphrase))
    with started(1) as old:
        [node] = old.nodes
        run(node, "shares", "add", str(inbox), "--writable")
        run(node, "deploy", "--image", "box:1", "--name", "paper", "--port", "8000", "--mount", f"{inbox}:/www")
        run(node, "backup", "create", *archive)
    with started(1) as new:
        [node] = new.nodes
        run(node, "shares", "add", str(inbox), "--writable")
        assert f"the shared folders n1:{inbox} are not in the backup" in run(node, "backup", "restore", *archive).err
        assert page(node, "paper", "/") == "scan"
        assert shell(node, "paper", "chown -R app:app /www && su app -c 'touch /www/new'").status == 0
        assert {path.stat().st_uid for path in (inbox, *inbox.iterdir())} == {images.APP_ID}


@pytest.mark.nightly
def test_a_file_system_without_id_mapped_mounts_gives_the_rights_of_other_users(node: Daemon, tmp_path: Path) -> None:
    disk = write(tmp_path / "disk", {})
    subprocess.run(["mount", "-t", "ramfs", "-o", "mode=755", "none", disk], check=True)  # it stands in for NFS
    try:
        run(node, "shares", "add", str(write(disk, {"index.html": "for all"})), "--writable")
        run(node, "deploy", "--image", "box:1", "--name", "plain", "--port", "8000", "--mount", f"{disk}:/www")
        assert page(node, "plain", "/") == "for all"
        assert "Permission denied" in shell(node, "plain", "touch /www/new").err
        assert f"cannot map the owners of {disk}" in run(node, "apps", "logs", "plain").out
    finally:
        subprocess.run(["umount", "-l", disk], check=True)


@pytest.mark.nightly
def test_the_folder_question_shares_a_folder_and_a_volume_stays_one(
    mesh: Cluster, node: Daemon, tmp_path: Path
) -> None:
    compose = f"services:\n  box:\n    image: box:1\n    command: {HTTPD}\n"
    compose += "    volumes: [./scans:/media, ./inbox:/inbox, ./db:/db]\n"
    project = write(tmp_path / "paper", {"compose.yaml": compose, "scans/old": "old"})
    assert "`--share-folder scans` uses it where it is" in refused(node, "deploy", str(project), "--compose")
    ours, theirs = pty.openpty()
    with open(ours, "wb", buffering=0) as keys, open(theirs, "rb") as terminal:  # noqa: PTH123
        keys.write(b"share\nshare\nvolume\n")
        command, environment = [*node.command, "deploy", str(project)], command_environment(node.home, node.environment)
        asked = subprocess.run(command, stdin=terminal, capture_output=True, text=True, env=environment, timeout=WAIT_S)
    assert asked.returncode == 0, asked.stderr
    assert shell(node, "paper-box", "touch /inbox/new /db/rows; cat /media/old").out == "old"
    assert (project / "inbox/new").exists()
    assert not (project / "db").exists()

    run(node, "shares", "add", str(project), "--writable")
    for via in mesh.nodes[:2]:
        assert "unchanged" in run(via, "deploy", str(project), "--compose").out
    plan = run(node, "deploy", str(project), "--compose", "--plan")
    assert "db is shared, but stays the volume" in plan.err
    assert f"box uses n1:{project}/inbox, n1:{project}/scans in place" in plan.err
    assert not misfits_printed("deploy --compose --plan", run(node, "deploy", str(project), "--plan", "--json").out)
    run(node, "deploy", str(project), "--compose", "--share-folder", "db", "--detach-data")
    assert shell(node, "paper-box", "touch /db/new; ls /db").out == "new\n"
    assert (project / "db/new").exists()


@pytest.mark.nightly
def test_no_token_shares_a_folder_and_neither_an_apps_token_nor_a_commit_adds_a_mount(tmp_path: Path) -> None:
    files = write(tmp_path / "files", {"own/a": "a", "other/b": "b"})
    with git_server(tmp_path / "git") as server, started(1, "--local-git-hosts", server.host) as mesh:
        [node] = mesh.nodes
        url = f"http://{node.addresses['http']}"
        admin = run(node, "auth", "tokens", "create", "all", "--scope", "admin").out.strip()
        run(node, "shares", "add", str(files), "--writable")
        for path in ("/v1/folders", "/v1/folders/remove"):
            with pytest.raises(RefusedError, match="only the owner of a machine"):
                Client(Path(), node=url, token=admin).post(path, {"path": str(files)})

        repository, manifest = server.repository("web"), f"name: web\n{SERVER}folders: "
        repository.commit({"app.yaml": manifest + f"{{data: {files}/own:ro}}\n"})
        run(node, "deploy", repository.url, "--follow", "--every", "5s")
        token = run(node, "auth", "tokens", "create", "--app", "web").out.strip()
        remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": url}
        assert freecloud("apps", "set", "web", "env.A=1", extra=remote).status == 0
        for value, added in ((f"{files}/other:ro", "the folder"), (f"{files}/own", "write access to")):
            done = freecloud("apps", "set", "web", f"folders={{data: {value}}}", extra=remote)
            assert f"would give web {added} {value.removesuffix(':ro')} of n1" in done.err

        commit = repository.commit({"app.yaml": manifest + f"{{data: {files}/own:ro, more: {files}/other:ro}}\n"})

        def outcome() -> dict | None:
            last = node.client.get("/v1/apps/web/follow")["last"]
            return last if last["commit"] == commit and last["state"] in ("failed", "deployed") else None

        assert f"would give web the folder {files}/other" in str(wait_until("the commit is handled", outcome))
        assert page(node, "web", "/data/a") == "a"
        assert node.get("web", "/more/b")[0] == 404


@pytest.mark.nightly
def test_the_node_of_an_ordinary_user_shares_folders_with_processes_and_containers(tmp_path: Path) -> None:
    with scratch() as folder, cluster(folder) as mesh:
        own, node = write(folder / "own", {}), mesh.new_node("n1")
        node.prefix, node.environment["HOME"] = as_ordinary_user(tmp_path / "etc"), str(own)
        node.home = own / "state"
        mesh.nodes.append(node)
        done = node.up()
        assert done.status == 0, done.err
        media, files = write(own / "media", {"song": "la"}), write(own / "files", {})
        run(node, "shares", "add", str(media))
        run(node, "shares", "add", str(files), "--writable")
        deploy(node, own / "web", f"name: web\n{SERVER}folders: {{media: {media}, files: {files}}}\n")
        check_confined(node, "web", "", media, files, OWNER)

        images.make_image(own / "layout")
        archive = images.save_archive(own / "layout", own / "box.tar")
        for app, user in (("root", "0"), ("user", f"{OWNER}:{OWNER}")):
            manifest = (
                f'name: {app}\nimage: test/image\nuser: "{user}"\nfolders: {{/media: {media}, /files: {files}}}\n'
            )
            manifest += "shares_data_with: [linux]\n" if app == "root" else "shares_data_with: [root]\n"
            run(node, "deploy", str(write(own / app, {"app.yaml": manifest})), "--image-archive", str(archive))
            check_confined(node, app, "/", media, files, OWNER)

        family = write(files / "family", {"album/photo": "e"})
        for each in (family, family / "album"):
            each.chmod(0o2775)
        for app, path in (("root", "/files/family"), ("web", "files/family")):
            check_family_folder(node, app, path, family)
        assert "not permitted" in shell(node, "root", f"chown -R {OWNER} /files").err
        script = "chown -R $PUID:$PGID /files && touch /files/done; exec httpd -f -p 8000 -h /www"
        manifest = f"name: linux\nimage: test/image\ncommand: [sh, -c, '{script}']\nfolders: {{/files: {files}}}\n"
        manifest += f"env: {{PUID: {OWNER}, PGID: {OWNER}}}\n"
        run(node, "deploy", str(write(own / "linux", {"app.yaml": manifest})), "--image-archive", str(archive))
        assert (files / "done").exists()
        assert {(path.lstat().st_uid, path.lstat().st_gid) for path in (files, *files.rglob("*"))} == {(OWNER, OWNER)}
        assert f"PUID is 0 instead of {OWNER}" in run(node, "apps", "logs", "linux").out


@pytest.mark.nightly
@pytest.mark.parametrize("level", ["uid", "landlock"])
def test_a_process_has_its_folders_without_bubblewrap(level: str) -> None:
    with scratch() as folder, cluster(folder) as mesh:
        own, node = write(folder / "own", {}), mesh.new_node("n1")
        hidden = f'mount --bind /dev/null {shutil.which("bwrap")}; exec "$@"'
        node.prefix = ("unshare", "--mount", "sh", "-ec", hidden, "sh")
        if level == "landlock":
            node.prefix += ("setpriv", f"--reuid={OWNER}", f"--regid={OWNER}", "--clear-groups")
            node.home = own / "state"
        mesh.nodes.append(node)
        done = node.up()
        assert done.status == 0, done.err
        if (found := node.client.get("/v1/nodes")["nodes"][0]["sandbox"]) != level:
            pytest.skip(f"needs a newer kernel: the sandbox is {found}")
        media, files = write(own / "media", {"song": "la"}), write(own / "files", {})
        run(node, "shares", "add", str(media))
        run(node, "shares", "add", str(files), "--writable")
        deploy(node, own / "web", f"name: web\n{SERVER}folders: {{media: {media}, files: {files}}}\n")
        done = shell(node, "web", f"cp media/song files; chmod u+s files/song; touch media/new {media}/new; true")
        assert len(done.err.splitlines()) == 3
        assert page(node, "web", "/files/song") == "la"
        assert ((files / "song").stat().st_uid, (files / "song").stat().st_mode & stat.S_ISUID) == (OWNER, 0)
        assert not (media / "new").exists()

        family = write(files / "family", {"album/photo": "e"})
        for each in (family, family / "album"):
            each.chmod(0o2775)
        check_family_folder(node, "web", "files/family", family)
        deploy(node, own / "other", f"name: other\n{SERVER}")
        with tempfile.TemporaryDirectory(dir="/var/tmp") as outside:
            song = write(Path(outside), {"song": "la"}) / "song"
            done = shell(node, "other", f"chmod 4755 {song}; touch own; chmod 4755 own; stat -c %a own")
            assert (done.out, song.stat().st_mode & stat.S_ISUID) == ("4755\n", 0)


@pytest.mark.nightly
@pytest.mark.deadline(1800)
def test_the_file_server_of_the_catalog_shows_a_file_that_was_just_put_into_its_folder() -> None:
    if why := missing(["copyparty"]):
        pytest.skip(why)
    with scratch() as folder, reference_mesh(folder, only=(), environment=PATIENT) as mesh:
        files, node = write(folder / "family", {}), mesh.node
        run(node, "shares", "add", str(files), "--writable")
        mesh.install("copyparty", "copyparty", "--mount", f"{files}:files")
        (files / "letter.txt").write_text("letter")
        mesh.read("copyparty", "letter")
        with mesh.login("copyparty") as login, login.http(auth=(login.user, login.password)) as http:
            assert "letter.txt" in http.get("/?ls").text
        mesh.write("copyparty", "upload")
        assert ((files / "upload.txt").read_text(), (files / "upload.txt").stat().st_uid) == ("upload", OWNER)
        assert [each["name"] for each in node.client.get("/v1/volumes")["volumes"]] == ["state"]
        mesh.cut_power()
        mesh.power_on()
        mesh.wait_until_answers("copyparty")
        mesh.read("copyparty", "letter")


@pytest.mark.nightly
def test_a_copy_to_a_shared_file_changes_the_real_one(node: Daemon, tmp_path: Path) -> None:
    files = write(tmp_path / "files", {"app.ini": "old", "fixed.ini": "old"})
    run(node, "shares", "add", str(files), "--writable")
    folders = f"{{/app.ini: {files}/app.ini, /fixed.ini: {files}/fixed.ini:ro}}"
    deploy(node, tmp_path / "web", f"name: web\nimage: box:1\nfolders: {folders}\n")
    (new := tmp_path / "new").write_text("new")
    assert run(node, "apps", "cp", str(new), "web:/app.ini").err == ""
    assert "Read-only file system" in refused(node, "apps", "cp", str(new), "web:/fixed.ini")
    assert shell(node, "web", "echo + >> /app.ini; cat /fixed.ini").out == "old"
    assert [(files / name).read_text() for name in ("app.ini", "fixed.ini")] == ["new+\n", "old"]


def family_folder(path: Path) -> Path:
    """Create a folder as Samba's users have it: setgid, with files of other users and groups."""
    write(path, {"other-group": "a", "roots-group": "b", "sisters": "c", "roots": "d", "album/photo": "e"})
    owners = {"other-group": (OWNER, 100), "roots-group": (OWNER, 0), "sisters": (OWNER + 1, OWNER), "roots": (0, 0)}
    for name, ids in owners.items():
        os.chown(path / name, *ids)
    (path / "sisters").chmod(0o664)
    for folder in (path, path / "album"):
        folder.chmod(0o2775)
    return path


def check_family_folder(node: Daemon, app: str, inside: str, folder: Path) -> None:
    """Check that setgid folders work, also by a relative path and through a link, and that files get no such bit."""
    script = f"cd {inside}; mkdir new plain; chmod o-rx new; chmod g-s plain; cd album; chmod g+s ../plain"
    script += (
        "; ln -s ../new link; chmod g+w link; ln -s photo file-link; chmod g+s photo file-link; chmod 2755 none; true"
    )
    done = shell(node, app, script)
    errors = [line.rpartition(": ")[2] for line in done.err.splitlines()]
    assert errors == ["Operation not permitted"] * 2 + ["No such file or directory"], done.err
    modes = [stat.S_IMODE((folder / name).stat().st_mode) for name in ("new", "plain", "album/photo")]
    assert modes == [0o2770, 0o2755, 0o644]
    assert shell(node, app, f"cd {inside}; rm album/link album/file-link; rmdir new plain").status == 0


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["process", "container"])
def test_an_app_works_in_a_setgid_folder_with_files_of_several_users(node: Daemon, tmp_path: Path, kind: str) -> None:
    files, inside = family_folder(tmp_path / "files"), "data" if kind == "process" else "/data"
    run(node, "shares", "add", str(files), "--writable")
    program = SERVER if kind == "process" else "image: box:1\n"
    deploy(node, tmp_path / "web", f"name: web\n{program}folders: {{{inside}: {files}}}\n")
    script = f"cd {inside}; for name in other-group roots-group sisters roots; do echo + >> $name; done"
    script += "; mv roots old"
    assert [line.rpartition(": ")[2] for line in shell(node, "web", script).err.splitlines()] == ["Permission denied"]
    assert [(files / name).read_text()[1:] for name in ("other-group", "roots-group", "sisters")] == ["+\n"] * 3
    assert ((files / "old").read_text(), (files / "old").stat().st_uid) == ("d", 0)
    check_family_folder(node, "web", inside, files)
    if kind == "container":
        stranger = ("apps", "exec", "web", "--user", "app", "--")
        assert "not permitted" in node.run(*stranger, "chmod", "2777", "/data/album").err
        assert "Permission denied" in node.run(*stranger, "chmod", "2777", "/root/any").err
        assert run(node, *stranger, "sh", "-c", "chmod 2700 /home/app; stat -c %a /home/app").out == "2700\n"
