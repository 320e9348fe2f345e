"""Everything that uses a replicated volume's files, for processes and containers, as root and as an ordinary user."""

from __future__ import annotations

import os
import shutil
import tarfile
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e import images
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.images import Entry
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.removed_apps import purge_removed
from tests.e2e.replicated_volumes import require_mounts, wait_for_copies
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import search_path
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.deadline(1200),
    pytest.mark.skipif(bool(images.missing()), reason=str(images.missing())),
]

SERVER = "command: exec python -m http.server $PORT --bind 127.0.0.1\n"
REPLICATED = "volumes: {data: {path: data, replicate: true}}\n"
IS_REPLICATED = "stat -f -c %t {} | grep -qx 65735546"
"""The number is the `statfs` type of FUSE."""

MAPPER = """\
import http.server, mmap, os

with open("data/mapped", "ab+") as file:
    file.truncate(4096)
    pages = mmap.mmap(file.fileno(), 4096)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/set/"):
            pages[:3] = self.path[5:].encode()
        self.send_response(200)
        self.send_header("Content-Length", "3")
        self.end_headers()
        self.wfile.write(pages[:3])


http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

SEED = {
    "data": Entry(folder=True, mode=0o2750, owner=999),
    "data/seed": Entry("from the image\n", 0o640, owner=33),
}
FILL = (
    "cd /data && mkdir -m 700 private && echo one > private/table && mkfifo -m 620 private/queue"
    " && ln -s private/table link && chown -R 999:998 private && chown -h 65534:5 link"
)
LIST = "find /data | sort | xargs stat -c '%N %F %u:%g %a'; cat /data/private/table"


class Nodes:
    """Two nodes of one user, with a folder for that user's files."""

    def __init__(self, mesh, files: Path, owner: int) -> None:
        self.mesh, self.node, self.files, self._owner = mesh, mesh.nodes[0], files, owner

    def write(self, name: str, files: dict[str, str]) -> Path:
        (folder := self.files / name).mkdir(exist_ok=True)
        for path, text in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)
        for path in (folder, *folder.rglob("*")):
            os.chown(path, self._owner, self._owner)
        return folder

    def run(self, *words) -> str:
        done = self.node.run(*map(str, words))
        assert done.status == 0, done.out + done.err
        return done.out

    def deploy(self, app: str, manifest: str, files=None, *, image=None) -> None:
        words = ["deploy", str(self.write(app, {"app.yaml": f"name: {app}\n{manifest}", **(files or {})}))]
        if image is not None:
            images.make_image(layout := self.files / f"{app}-layout", files=image)
            words += ["--image-archive", str(images.save_archive(layout, self.files / f"{app}.tar"))]
        with self.node.begin(*words) as deploy:  # with a conversion, it can take longer than `run` allows
            output = "".join(deploy.communicate())
        assert deploy.returncode == 0, output + self.node.run("apps", "logs", app).out

    def shell(self, app: str, script: str) -> str:
        """Run a script in the app, again while that is restarting."""
        return wait_until(script, lambda: [self.run("apps", "exec", app, "--", "sh", "-ec", script)], 120)[0]

    def page(self, app: str, path: str) -> str:
        def fetch():
            status, _, body = self.node.get(app, path)
            assert status == 200, body
            return [body.decode()]

        return wait_until(f"{app} serves {path}", fetch, 120)[0]

    def volumes(self) -> list[dict]:
        return self.node.client.get("/v1/volumes")["volumes"]

    def wait_for_copies(self):
        wait_until("the volumes are converted", lambda: "replication" in self.volumes()[0], 180)
        return wait_for_copies(self.mesh, 2)

    def hand_over(self, app: str) -> None:
        standby = self.wait_for_copies()[1]
        run_volumes(self.node, "move", app, standby.name)
        assert self.wait_for_copies()[0] is standby

    def wait_for_no_plain_folder(self) -> None:
        homes = [node.home for node in self.mesh.nodes]
        patterns = ("volumes/*/data.*", "volumes/*/containers/data.*", "volumes/*/replicated/*")
        wait_until("no plain folder", lambda: not [path for h in homes for each in patterns for path in h.glob(each)])


@pytest.fixture(scope="module", params=["root", "user"])
def started(request):
    require_own_network()
    require_mounts()
    with scratch() as folder, cluster(folder) as mesh:
        owner = 0 if request.param == "root" else OWNER
        (files := folder / "files").mkdir()
        if owner:
            shutil.copy(shutil.which("restic", path=search_path()), files)
            mesh.prefix = as_ordinary_user(folder / "etc", has_fuse=True)
            mesh.environment |= {"HOME": str(files), "PATH": f"{files}:{os.defpath}:/usr/sbin"}
        for path in (folder, files):
            os.chown(path, owner, owner)
        mesh.start(2)
        yield Nodes(mesh, files, owner)


@pytest.fixture
def nodes(started):
    yield started
    node = started.node
    print(*map(Cluster._log, started.mesh.nodes), sep="\n\n")

    def remove_all() -> bool:
        for app in node.client.get("/v1/apps")["apps"]:
            node.run("apps", "remove", app["name"], "--yes")
        purge_removed(node)
        for volume in started.volumes():
            started.run("volumes", "rm", f"{volume['app']}/{volume['name']}", "--yes")
        assert not [path for each in started.mesh.nodes for path in each.home.glob("volumes/*/*")]
        return True

    wait_until("nothing is left", remove_all, 120, 1.0)


def test_every_run_of_a_process_app_uses_the_store(nodes):
    check = IS_REPLICATED.format("data")
    manifest = SERVER + REPLICATED + f"root: data/site\nrelease_command: {check} && echo release >> data/log\n"
    manifest += f"cron: [{{name: tick, schedule: '* * * * *', command: '{check} && echo cron > data/cron'}}]\n"
    manifest += f"processes: {{worker: '{check} && echo worker > data/worker && exec sleep 9999'}}\n"
    nodes.deploy("web", manifest, {"data/site/index.html": "shipped"})
    assert nodes.page("web", "/index.html") == "shipped"
    nodes.shell("web", f"{check}; echo exec > data/site/exec.txt")
    assert nodes.page("web", "/exec.txt") == "exec\n"
    nodes.run("apps", "cp", nodes.write("copied", {"note": "cp\n"}) / "note", "web:data/note")
    expected = "release\nworker\ncp\ncron\n"
    assert nodes.shell("web", "cd data; cat log worker note cron") == expected
    nodes.hand_over("web")
    assert nodes.shell("web", f"{check}; cd data; cat log worker note cron") == expected
    assert nodes.page("web", "/exec.txt") == "exec\n"
    nodes.wait_for_no_plain_folder()


def test_a_snapshot_has_the_writes_through_a_mapping(nodes):
    nodes.deploy("web", "command: exec python app.py\n" + REPLICATED, {"app.py": MAPPER})
    for round_, text in enumerate(("one", "two", "six", "ten")):
        if round_ == 2:
            nodes.hand_over("web")
        nodes.shell("web", "sleep 3")  # the file's ctime is then old enough to be trusted
        run_volumes(nodes.node, "snapshot", "web")
        nodes.page("web", f"/set/{text}")
        run_volumes(nodes.node, "export", "web/data", "-o", archive := nodes.files / "data.tar", "--force")
        with tarfile.open(archive) as opened:
            assert opened.extractfile("mapped").read(3) == text.encode()


def test_a_volume_is_converted_restored_imported_and_made_plain_again(nodes):
    plain, archive = "volumes: {data: {path: data, replicate: false}}\n", nodes.files / "data.tar"
    nodes.deploy("web", SERVER + plain)
    nodes.shell("web", "echo one > data/a; ln -f data/a data/b; ln -sf a data/link")
    nodes.deploy("web", SERVER + REPLICATED)
    nodes.wait_for_copies()
    nodes.wait_for_no_plain_folder()
    assert nodes.shell("web", IS_REPLICATED.format("data") + "; echo two >> data/b; cat data/link") == "one\ntwo\n"
    number = run_volumes(nodes.node, "snapshot", "web")["snapshot"]
    nodes.shell("web", "echo three > data/a")
    run_volumes(nodes.node, "export", "web/data", "-o", archive, "--force")
    run_volumes(nodes.node, "restore", "web", number, "--yes")
    assert nodes.page("web", "/data/b") == "one\ntwo\n"
    run_volumes(nodes.node, "import", "web/data", archive, "--yes")
    nodes.hand_over("web")
    assert nodes.page("web", "/data/a") == "three\n"
    nodes.wait_for_no_plain_folder()
    nodes.deploy("web", SERVER + plain)
    wait_until("it is plain", lambda: "replication" not in nodes.volumes()[0], 180)
    assert nodes.shell("web", "! " + IS_REPLICATED.format("data") + " && cat data/a") == "three\n"


def test_a_conversion_survives_a_crash_in_each_phase(nodes):
    nodes.deploy("web", SERVER + "volumes: {data: {path: data, replicate: false}}\n")
    fill = "head -c 70000000 /dev/urandom > data/large; for n in $(seq 2000); do echo $n > data/$n; done"
    digest = "cat data/* | sha256sum"
    expected = nodes.shell("web", f"{fill}; {digest}")
    holder = next(node for node in nodes.mesh.nodes if node.name == nodes.volumes()[0]["node"])
    nodes.deploy("web", SERVER + REPLICATED)
    phases, client = ["saving", "stopping", "finishing"], holder.client
    for number, phase in enumerate(phases):

        def has_reached(wanted=phases[number:]) -> bool:
            listed = client.get("/v1/volumes")
            return "replication" in listed["volumes"][0] or any(e["phase"] in wanted for e in listed["operations"])

        wait_until(f"the conversion is {phase}", has_reached, 300, 0.02)
        holder.kill_daemon()
        assert holder.up().status == 0
    nodes.wait_for_copies()
    nodes.wait_for_no_plain_folder()
    assert nodes.shell("web", f"{IS_REPLICATED.format('data')}; {digest}") == expected


def test_a_further_volume_is_created_in_the_store_and_keeps_a_replaced_file(nodes):
    nodes.deploy("web", SERVER + REPLICATED)
    nodes.wait_for_copies()
    volumes = "volumes: {data: {path: data, replicate: true}, settings: {file: settings.txt, replicate: true}}\n"
    nodes.deploy("web", SERVER + volumes, {"settings.txt": "shipped\n"})
    assert nodes.shell("web", IS_REPLICATED.format("settings.txt") + "; cat settings.txt") == "shipped\n"
    nodes.shell("web", f"echo replaced > new.tmp; mv new.tmp settings.txt; {IS_REPLICATED.format('settings.txt')}")
    nodes.hand_over("web")
    assert nodes.page("web", "/settings.txt") == "replaced\n"


def test_an_app_has_a_share_beside_its_replicated_volume(nodes):
    media = nodes.write("media", {"song": "la"})
    nodes.run("shares", "add", media)
    volumes = "volumes: {data: {path: data, replicate: true}, files: {writes: ., replicate: true}}\n"
    nodes.deploy("web", SERVER + volumes + f"folders: {{media: {media}}}\n")
    nodes.shell("web", f"cp media/song data/; cp media/song .; {IS_REPLICATED.format('song')}")
    nodes.run("apps", "restart", "web")
    assert nodes.page("web", "/data/song") == nodes.page("web", "/song") == "la"


def test_containers_keep_their_owners_in_the_store(nodes):
    manifest, archive = "image: test/db\nvolumes: {data: {path: /data, replicate: true}}\n", nodes.files / "data.tar"
    nodes.deploy("db", manifest, image=SEED)
    seeded = nodes.shell("db", IS_REPLICATED.format("/data") + "; stat -c '%u %a' /data /data/seed; cat /data/seed")
    assert seeded == "999 2750\n33 640\nfrom the image\n"
    expected = nodes.shell("db", f"{FILL}; {LIST}")
    nodes.deploy("reader", "image: test/reader\nmounts: {/data: 'db/data:ro'}\n", image={})
    assert nodes.shell("reader", LIST) == expected
    number = run_volumes(nodes.node, "snapshot", "db")["snapshot"]
    run_volumes(nodes.node, "export", "db/data", "-o", archive, "--force")
    for operation in (("restore", "db", number), ("import", "db/data", archive)):
        nodes.shell("db", "echo two > /data/private/table; chown -R 5 /data")
        run_volumes(nodes.node, *operation, "--yes")
        assert nodes.shell("db", LIST) == expected
    nodes.hand_over("db")
    assert [nodes.shell(app, LIST) for app in ("db", "reader")] == [expected] * 2
    wait_until("it is measured", lambda: nodes.volumes()[0]["used_bytes"] > 0, 180)
    nodes.wait_for_no_plain_folder()


def test_a_containers_volume_is_converted_and_passes_to_a_process_and_back(nodes):
    manifest = "image: test/db\nvolumes: {data: {path: /data, replicate: %s}}\n"
    nodes.deploy("db", manifest % "false", image=SEED)
    expected = nodes.shell("db", f"{FILL}; {LIST}")
    nodes.deploy("db", manifest % "true", image=SEED)
    nodes.wait_for_copies()
    nodes.wait_for_no_plain_folder()
    assert nodes.shell("db", f"{IS_REPLICATED.format('/data')}; {LIST}") == expected
    number = run_volumes(nodes.node, "snapshot", "db")["snapshot"]
    nodes.deploy("db", SERVER + REPLICATED)
    nodes.shell("db", IS_REPLICATED.format("data") + "; echo two > data/private/table")
    of_process = run_volumes(nodes.node, "snapshot", "db")["snapshot"]
    run_volumes(nodes.node, "restore", "db", number, "--yes")
    assert nodes.page("db", "/data/private/table") == "one\n"
    nodes.deploy("db", manifest % "true", image=SEED)
    owned = "stat -c %u /data /data/private/table; cat /data/private/table"
    assert nodes.shell("db", owned) == "999\n999\none\n"
    run_volumes(nodes.node, "restore", "db", of_process, "--yes")
    assert nodes.shell("db", owned) == "999\n999\ntwo\n"
    run_volumes(nodes.node, "restore", "db", number, "--yes")
    assert nodes.shell("db", LIST) == expected
