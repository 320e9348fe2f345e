"""A mesh is backed up while clients write, destroyed, and restored into a new mesh on other addresses."""

from __future__ import annotations

import http.client
import io
import json
import os
import shutil
import sysconfig
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cli.backup.passphrase import VARIABLE
from cli.storage.paths import listed
from daemon.backup.archiving import operations
from daemon.backup.archiving.locations import File
from daemon.backup.archiving.sections import Context
from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from tests.e2e import bank_app
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.tiers import sized

pytestmark = pytest.mark.deadline(600)

PASSPHRASE = "correct horse battery staple"
SECRET = "the bank's key: ü"
LIBRARIES = ("psycopg", "psycopg_binary", "psycopg_binary.libs", "typing_extensions.py")
VIDEO = os.urandom(5_000_000)
HOT_BYTES = 1_500_000
NOTES = sized(10, full=2000)
NODES = sized(1, full=3)


class Customer(AtWork):
    """A client that transfers money through the app, and remembers the transfers that were acknowledged."""

    def __init__(self, node: Daemon) -> None:
        super().__init__(f"customer of {node.name}", sized(0.1, full=0.02))
        self._node, self._count = node, 0
        self.acknowledged: list[str] = []

    def work(self) -> None:
        self._count += 1
        mark = f"{self._node.name}-{self._count}"
        with suppress(OSError, http.client.HTTPException):  # not acknowledged
            if self._node.get("bank", f"/transfer/{mark}", timeout=60)[0] == 200:
                self.acknowledged.append(mark)


class Overwriter(AtWork):
    """A client that replaces one large object with a repeated byte, and adds and removes another."""

    def __init__(self, node: Daemon) -> None:
        super().__init__("overwriter", sized(0.2, full=0.05))
        self._node = node
        self.acknowledged: list[int] = []

    def work(self) -> None:
        with suppress(FreecloudError):  # not acknowledged
            byte = len(self.acknowledged) % 256
            put(self._node, "media", "hot", bytes([byte]) * HOT_BYTES)
            self.acknowledged.append(byte)
            put(self._node, "media", "fleeting", VIDEO[:100_000])
            self._node.client.delete(path_of("media", "fleeting"))


@dataclass(frozen=True)
class Backup:
    path: Path
    acknowledged: list[str]  # the transfers from before the backup began
    history: list[dict[str, Any]]  # the versions in the bucket `docs`


def succeeds(done: Done) -> Done:
    assert done.status == 0, done.err
    return done


def put(node: Daemon, bucket: str, key: str, content: bytes) -> None:
    node.client.send_file("PUT", path_of(bucket, key), io.BytesIO(content))


def read(node: Daemon, bucket: str, key: str) -> bytes:
    return b"".join(node.client.content("GET", path_of(bucket, key)))


def history(node: Daemon) -> list[dict[str, Any]]:
    found, after = [], None
    while after != "":
        page = node.client.get("/v1/versions/docs", after=after)
        found, after = found + page["versions"], page["after"]
    return found


def ask(node: Daemon, path: str) -> Any:
    def answered() -> list[Any]:
        status, _, body = node.get("bank", path, timeout=60)
        assert status == 200, body
        return [json.loads(body)]

    return wait_until(f"the bank answers {path}", answered)[0]


@contextmanager
def new_mesh(hosts: list[str]) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        made.environment[VARIABLE] = PASSPHRASE
        for host in hosts:
            made.add("--listen", f"{host}:6700")
        wait_until("all see all", lambda: all(made.alive(node) == len(hosts) for node in made.nodes))
        yield made


def deploy_bank(node: Daemon, folder: Path) -> None:
    """Deploy the app with a copy of psycopg, because the test's network has no package index."""
    source, installed = folder / "src", Path(sysconfig.get_path("purelib"))
    source.mkdir()
    for path in map(installed.joinpath, LIBRARIES):
        if path.is_dir():
            shutil.copytree(path, source / path.name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(path, source)
    shutil.copy(bank_app.__file__, source / "app.py")
    manifest = {"name": "bank", "source": "./src", "command": "python app.py", "resources": {"memory": "256Mi"}}
    needs = {"database": True, "bucket": "bank", "secrets": ["BANK_KEY"]}
    (folder / "app.yaml").write_text(json.dumps(manifest | needs))
    succeeds(node.run("secrets", "set", "BANK_KEY", stdin=SECRET))
    succeeds(node.run("deploy", "--manifest", str(folder / "app.yaml")))


def store_files(node: Daemon) -> None:
    for bucket in ("docs", "media"):
        node.client.call("PUT", f"/v1/buckets/{bucket}")
    node.client.call("PATCH", "/v1/buckets/docs", body={"versioning": "on"})
    for number in range(NOTES):
        put(node, "docs", f"note-{number // 2}", b"draft %d" % number)
    node.client.delete(path_of("docs", "note-0"))
    put(node, "media", "video", VIDEO)


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Backup:
    """Back up a busy mesh, and destroy it with its state directories."""
    folder = tmp_path_factory.mktemp("backup")
    with new_mesh(["127.0.0.2", "127.0.0.3", "127.0.0.4"][:NODES]) as mesh, ExitStack() as load:
        first, second, third = (mesh.nodes * 3)[:3]
        deploy_bank(first, folder)
        store_files(second)
        customers = [load.enter_context(Customer(node)) for node in mesh.nodes[::2]]
        writers = [*customers, load.enter_context(Overwriter(third))]
        wait_until("all clients write", lambda: all(len(each.acknowledged) >= 5 for each in writers))
        acknowledged = [mark for each in customers for mark in each.acknowledged]
        before = [len(each.acknowledged) for each in writers]
        succeeds(second.run("backup", "create", str(folder / "mesh.fcbackup")))
        wait_until(
            "they write on", lambda: all(len(one.acknowledged) > n for one, n in zip(writers, before, strict=True))
        )
        return Backup(folder / "mesh.fcbackup", acknowledged, history(first))


def contents(node: Daemon) -> dict[str, object]:
    """Return everything that a restore could change."""
    with connect(node) as connection:
        tables = connection.execute("SELECT schemaname, tablename FROM pg_tables ORDER BY 1, 2").fetchall()
        roles = connection.execute("SELECT rolname FROM pg_roles ORDER BY 1").fetchall()
    apps = [(each["name"], each["release"]) for each in node.client.get("/v1/apps")["apps"]]
    paths = ("/v1/secrets", "/v1/buckets", "/v1/backup/restore")
    return {"tables": tables, "roles": roles, "apps": apps} | {path: node.client.get(path) for path in paths}


def check_restored(mesh: Cluster, backup: Backup) -> None:
    node = mesh.nodes[-1]
    books = ask(node, "/books")
    assert books["secret"] == SECRET
    marks = Counter(mark for mark, *_ in books["moves"])
    assert set(backup.acknowledged) <= set(marks) and set(marks.values()) == {1}
    balances = dict.fromkeys(range(1, bank_app.ACCOUNTS + 1), bank_app.EACH)
    for _, source, target, amount in books["moves"]:
        balances[source] -= amount
        balances[target] += amount
    assert dict(books["balances"]) == balances, "the whole and the sharded table are from one moment"
    assert {f"receipts/{mark}" for mark in marks} <= {each["key"] for each in listed(node.client, "bank", "")}
    assert ask(node, f"/receipt/{backup.acknowledged[0]}") == f"receipt {backup.acknowledged[0]}"
    assert node.client.get("/v1/db/shards")["shards"], "this is empty unless a table is sharded"

    hot = read(node, "media", "hot")
    assert hot == hot[:1] * HOT_BYTES
    assert read(node, "media", "video") == VIDEO
    assert history(node) == backup.history

    ask(node, "/transfer/after-the-restore")  # its id comes from the restored sequence
    assert len(ask(node, "/books")["moves"]) == len(marks) + 1


def check_refused(node: Daemon, path: Path, message: str, passphrase: str = PASSPHRASE) -> None:
    before = contents(node)
    with pytest.raises(FreecloudError, match=message):
        operations.restore(File(path), lambda: passphrase, Context(node.client, node.home, str, str))
    assert contents(node) == before


def test_a_destroyed_mesh_is_restored_elsewhere_with_one_command(backup: Backup, tmp_path: Path) -> None:
    archive = backup.path.read_bytes()
    assert not any(text in archive for text in (SECRET.encode(), b"receipt", VIDEO[1000:1032]))
    (truncated := tmp_path / "truncated").write_bytes(archive[:-1000])
    (altered := tmp_path / "altered").write_bytes(archive[:-1000] + bytes([archive[-1000] ^ 1]) + archive[-999:])
    with new_mesh(["127.0.0.12", "127.0.0.13", "127.0.0.14"][:NODES]) as mesh:
        node = mesh.nodes[NODES // 2]
        check_refused(node, truncated, "the backup is incomplete")
        check_refused(node, altered, "the backup is damaged")
        check_refused(node, backup.path, "wrong passphrase", "another long passphrase")
        succeeds(node.run("backup", "restore", str(backup.path)))
        check_restored(mesh, backup)
        check_refused(node, backup.path, "cannot restore into this mesh")


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["file", "table", "secret"])
def test_a_mesh_that_holds_anything_is_refused(backup: Backup, kind: str) -> None:
    with new_mesh(["127.0.0.22"]) as mesh:
        (node,) = mesh.nodes
        if kind == "file":
            node.client.call("PUT", "/v1/buckets/mine")
            put(node, "mine", "a", b"mine")
        elif kind == "table":
            succeeds(node.run("db", "query", "CREATE TABLE mine (id int)"))
        else:
            succeeds(node.run("secrets", "set", "MINE", stdin="mine"))
        check_refused(node, backup.path, "cannot restore into this mesh")


def kill_restore(node: Daemon, backup: Backup, reached: Callable[[], object]) -> None:
    with node.begin("backup", "restore", str(backup.path)) as process:
        try:
            wait_until("the moment to kill", lambda: process.poll() is not None or reached(), 300, poll_s=0.02)
            assert process.poll() is None, process.communicate()
        finally:
            process.kill()


@pytest.mark.nightly
def test_a_restore_that_is_killed_in_each_section_can_be_repeated(backup: Backup) -> None:
    with new_mesh(["127.0.0.32", "127.0.0.33", "127.0.0.34"]) as mesh:
        node = mesh.nodes[0]
        with connect(node) as connection:
            find_role = "SELECT 1 FROM pg_roles WHERE rolname = 'app_bank'"
            kill_restore(node, backup, lambda: connection.execute(find_role).fetchone())
        kill_restore(node, backup, lambda: node.client.get("/v1/versions/docs", limit=1)["versions"])
        kill_restore(node, backup, lambda: node.client.get("/v1/apps")["apps"])
        succeeds(mesh.nodes[1].run("backup", "restore", str(backup.path)))
        check_restored(mesh, backup)
