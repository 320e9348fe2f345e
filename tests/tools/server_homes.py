"""Create the fixtures of a small home server as a commit leaves it: `python -m tests.tools.server_homes COMMIT`.

They are a three-node mesh with running apps, containers, volumes and PostgreSQL's data directories; its backup archive;
and the list of the PostgreSQL packages that the mesh has pinned. This needs root, x86-64, gcc, the container tools,
Knot, `make restic postgres`, and the default loopback ports. Existing fixtures are never replaced.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.images import Entry, make_image, save_archive
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.old_versions import ROOT, unpack
from tests.tools import archives, homes, mesh_homes, owner_homes, postgres_mirror, restic
from tests.tools.backup_homes import PASSPHRASE, run
from tests.tools.volume_homes import without_scratch

ENVIRONMENT = {"FREECLOUD_ACME_DIRECTORY": homes.HOSTED_URL, "FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}

PYTHON_SERVER = """\
import http.server, os, pathlib
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        path = pathlib.Path(self.path[1:] if self.path.startswith("/data/") else self.path)
        if self.command == "PUT":
            path.write_text("kept")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(path.read_bytes() if path.is_file() else b"")
    do_PUT = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
"""GET returns the file at the request's path, and PUT first writes "kept" into it."""

C_SERVER = r"""
static long call(long number, long a, long b, long c) {
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
    return number;
}
enum { READ, WRITE, OPEN, CLOSE, SOCKET = 41, ACCEPT = 43, BIND = 49, LISTEN };
static char text[16384], address[16] = {2, 0, 8000 >> 8, 8000 & 255};
void _start(void) {
    long listener = call(SOCKET, 2, 1, 0);
    call(BIND, listener, (long)address, 16);
    call(LISTEN, listener, 64, 0);
    for (;;) {
        long client = call(ACCEPT, listener, 0, 0), size = call(READ, client, (long)text, sizeof text), end = 4;
        if (size > 4) {
            while (end < size - 1 && text[end] != ' ') end++;
            text[end] = 0;
            long is_put = text[0] == 'P', file = call(OPEN, (long)text + 4, is_put ? 0101 : 0, 0644);
            if (is_put) call(WRITE, file, (long)"kept", 4);
            call(WRITE, client, (long)"HTTP/1.0 200 OK\r\n\r\n", 19);
            while ((size = call(READ, file, (long)text, sizeof text)) > 0) call(WRITE, client, (long)text, size);
            call(CLOSE, file, 0, 0);
        }
        call(CLOSE, client, 0, 0);
    }
}
"""
"""The same for containers. It needs no C library, so an image has a few kilobytes and nobody else's code."""

DOMAIN = "stated.example.com"
SOURCES = {
    "plain": {"app.yaml": "name: plain\ncommand: python app.py\nreplicas: 2\ndatabase: {engine: postgres}\n"},
    "stated": {
        "app.yaml": f"""\
name: stated
command: python app.py
resources: {{cpu: 0.1, memory: 200Mi, disk: 64Mi}}
rollout: {{max_unavailable: 1, max_surge: 0, deadline: 90s}}
domains: [{DOMAIN}]
"""
    },
    "notes": {"app.yaml": "name: notes\ncommand: python app.py\nvolumes: {data: {path: data}}\n"},
    "detected": {"Procfile": "web: python app.py\n"},
}

COMPOSE = """\
name: shelf
services:
  web: {build: ., ports: ["18080:8000"], volumes: ["data:/data"]}
  capped: {build: ., ports: ["18081:8000"], mem_limit: 96m}
volumes:
  data:
"""
DOCKERFILE = 'FROM scratch\nCOPY serve /serve\nEXPOSE 8000\nSTOPSIGNAL SIGKILL\nCMD ["/serve"]\n'
IMAGE = {"Cmd": ["/serve"], "StopSignal": "SIGKILL", "Volumes": {"/cache": {}}}

WITH_VOLUMES = ("notes", "shelf-web")
NOTE = "/data/note"

DATABASE = "plain"
STATEMENTS = (
    "CREATE TABLE birds (id serial PRIMARY KEY, name text UNIQUE, facts jsonb)",
    "INSERT INTO birds (name, facts) SELECT 'bird ' || n, jsonb_build_object('eggs', n) FROM generate_series(1, 500) n",
    "DELETE FROM birds WHERE id % 5 = 0",
)

OF_ONE_MACHINE = re.compile(r"network\.json|postgres/(runs|jobs|server\.log|[^/]+/conf|.*/postmaster\.(opts|pid))")
"""These name the package mirror or the state directory, or describe running processes. A node writes them again."""


def archive_of(commit: str) -> Path:
    return mesh_homes.MESHES / f"{commit[:10]}.fcbackup"


def packages_of(commit: str) -> Path:
    return mesh_homes.MESHES / f"{commit[:10]}{postgres_mirror.PINNED_SUFFIX}"


def write_folder(folder: Path, files: dict[str, str]) -> str:
    folder.mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    return str(folder)


def deploy_apps(node: Daemon, folder: Path) -> None:
    for name, files in SOURCES.items():
        run(node, "deploy", write_folder(folder / name, files | {"app.py": PYTHON_SERVER}))
    project = write_folder(folder / "shelf", {"compose.yaml": COMPOSE, "Dockerfile": DOCKERFILE})
    program = Path(project, "serve")
    flags = ("-Os", "-s", "-static", "-nostdlib", "-fno-stack-protector", "-x", "c", "-")
    subprocess.run(["gcc", "-o", program, *flags], input=C_SERVER, text=True, check=True)
    run(node, "deploy", project, "--compose")
    make_image(folder / "image", files={"serve": Entry(program, 0o755)}, config=IMAGE, busybox=False)
    saved = save_archive(folder / "image", folder / "image.tar")
    run(node, "deploy", "--image-archive", str(saved), "--name", "boxed")


def fill(mesh: Cluster, level: int) -> None:
    first, *_ = mesh.start(len(mesh_homes.NAMES))
    wait_until("every node offers storage", lambda: all(mesh_homes.holders(node) == 3 for node in mesh.nodes))
    deploy_apps(first, mesh.folder)
    for app in WITH_VOLUMES:
        assert first.get(app, NOTE, method="PUT")[0] == 200
        run(first, "volumes", "snapshot", app)
    with connect(first, DATABASE) as session:
        for statement in STATEMENTS:
            session.execute(statement)
    if level >= owner_homes.OWNER_LEVEL:
        owner_homes.use_all(first, mesh.folder)
        owner_homes.use_database(first)
        owner_homes.use_schedule(first)
    wait_for_copies(mesh, 3)
    wait_until("every chunk has three copies", lambda: not first.run("storage", "check", "--json").json["short"])
    run(first, "backup", "create", str(mesh.folder / "mesh.fcbackup"))
    mesh.wait_applied()


def kept_paths(folder: Path) -> list[Path]:
    """List what the fixture holds, with the nodes' copies of a file next to each other, so that xz stores it once."""
    tops = [folder / name / part for name in mesh_homes.NAMES for part in (*homes.KEPT, "postgres")]
    paths = [path.relative_to(folder) for top in tops if top.exists() for path in (top, *top.rglob("*"))]
    kept = [
        path
        for path in paths
        if not OF_ONE_MACHINE.search(str(path)) and all(map(without_scratch, (path, *path.parents)))
    ]
    return sorted(kept, key=lambda path: ("" if (folder / path).is_dir() else path.name, path))


def check_anonymous(folder: Path, what: object, content: bytes) -> None:
    for text in (bytes(folder), bytes(ROOT), bytes(restic.PACKAGES.parent), b"conda.anaconda"):
        assert text not in content, f"{what} has {text!r}"


def pack(folder: Path, commit: str) -> None:
    for _, kind, text in archives.read_entries(folder / "mesh.fcbackup"):
        check_anonymous(folder, kind, text)
    for path in (paths := kept_paths(folder)):
        if (folder / path).is_file():
            check_anonymous(folder, path, (folder / path).read_bytes())
    with tarfile.open(mesh_homes.fixture_of(commit), "x:xz", preset=9) as archive:
        for path in paths:
            archive.add(folder / path, path, recursive=False)
    archive_of(commit).write_bytes((folder / "mesh.fcbackup").read_bytes())
    packages_of(commit).write_text("".join(f"{path}\n" for path in postgres_mirror.newest_packages()))


def make(commit: str) -> Path:
    """Write the fixtures and return the path of the mesh's."""
    full_id = subprocess.run(["git", "rev-parse", commit], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary, cluster(Path(temporary)) as mesh:
        folder = mesh.folder
        mesh.environment = unpack(folder / "program", commit) | ENVIRONMENT | postgres_mirror.mirror_environment()
        mesh.environment["PATH"] = restic.search_path()
        homes.change_program(folder / "program")
        mesh_homes.give_keys(folder, full_id)
        fill(mesh, homes.level_of_program(folder / "program"))
        mesh.stop()
        mesh_homes.checkpoint(mesh)
        pack(folder, full_id)
    return mesh_homes.fixture_of(full_id)


if __name__ == "__main__":
    print(make(*sys.argv[1:]))
