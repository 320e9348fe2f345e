"""Transfers with real daemons: cut off, they go on; and real files and hostile names come back as they went in."""

from __future__ import annotations

import hashlib
import io
import json
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
from base64 import b64decode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from cli.storage.paths import listed
from daemon.config.home import Home
from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, wait_until
from tests.e2e.terminal import in_terminal
from tests.tiers import missing_data

DATA = Path(__file__).parents[4] / "shared/data/files"
MIB = 1024 * 1024
LARGE = random.Random(1).randbytes(3 * MIB + 17)


@pytest.fixture(scope="module")
def nodes(mesh: Cluster) -> list[Daemon]:
    client = mesh.nodes[0].client
    client.call("PUT", "/v1/buckets/files")
    client.send_file("PUT", path_of("files", "large/a"), io.BytesIO(LARGE))
    return mesh.nodes[:2]


class Narrow:
    """A way to a daemon that lets so many bytes of each answer through, and then says nothing more."""

    def __init__(self, node: Daemon, home: Path) -> None:
        self.node = Daemon("narrow", home)
        self.bytes_max = 2 * len(LARGE)
        self.asked: list[bytes] = []
        self._to = Home(node.home).socket
        self._callers: list[socket.socket] = []

    def serve(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                caller, _ = listener.accept()
                self._callers.append(caller)
                with socket.socket(socket.AF_UNIX) as daemon, suppress(BrokenPipeError):
                    daemon.settimeout(WAIT_S)
                    daemon.connect(str(self._to))
                    self.asked.append(caller.recv(65536))
                    daemon.sendall(self.asked[-1].replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
                    left = self.bytes_max
                    while left and (piece := daemon.recv(min(left, 65536))):
                        caller.sendall(piece)
                        left -= len(piece)

    def hang_up(self) -> None:
        """As a daemon does that is killed."""
        while self._callers:
            self._callers.pop().close()


@contextmanager
def narrow_way(node: Daemon) -> Iterator[Narrow]:
    way = Narrow(node, Path(tempfile.mkdtemp(dir=node.home.parent)))
    place = Home(way.node.home).socket
    place.parent.mkdir()
    with socket.create_server(str(place), family=socket.AF_UNIX) as listener, ThreadPoolExecutor(1) as pool:
        pool.submit(way.serve, listener)
        try:
            yield way
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            way.hang_up()


def interrupt(
    command: subprocess.Popen[str], way: Narrow, number: signal.Signals | None, folder: Path, more: int
) -> int:
    """End it once so many bytes have come; returns its status."""
    with command:
        try:
            wait_until("a part", lambda: sum(path.stat().st_size for path in folder.glob(".*.part")) >= more)
            way.hang_up() if number is None else command.send_signal(number)
            # The command itself would wait a minute for the next byte.
            assert "Traceback" not in command.communicate(timeout=WAIT_S / 3)[1]
        finally:
            command.kill()
    return command.returncode


@pytest.mark.parametrize("is_sync", [False, True], ids=["download", "sync"])
def test_a_download_goes_on_however_it_was_ended(nodes: list[Daemon], tmp_path: Path, is_sync: bool) -> None:
    folder = tmp_path / "large"
    words = ["sync", str(folder), "--down"] if is_sync else ["download", "large", "--to", str(tmp_path)]
    with narrow_way(nodes[1]) as way:
        way.bytes_max, held = MIB // 2 + 4096, 0  # and the answer's head
        for number, status in ((signal.SIGINT, 130), (signal.SIGKILL, -9), (None, 5)):
            assert interrupt(way.node.begin("storage", *words), way, number, folder, held + MIB // 2) == status
            assert (b"Range: bytes=%d-" % held in way.asked[-1]) == (held > 0)
            (partial,) = folder.iterdir()
            held = partial.stat().st_size
        way.bytes_max = len(LARGE) - held + 4096
        done = way.node.run("storage", *words)
        assert (done.status, done.err) == (0, "downloaded 1 file (3.0 MiB), 0 skipped, 0 failed\n")
        assert b'If-Match: "%s"' % hashlib.md5(LARGE, usedforsecurity=False).hexdigest().encode() in way.asked[-1]
        assert {path.name: path.read_bytes() for path in folder.iterdir()} == {"a": LARGE}
        way.asked.clear()
        assert way.node.run("storage", *words).status == 0
        assert not [request for request in way.asked if b"/large/a " in request]


def test_the_rest_of_another_object_is_refused(nodes: list[Daemon]) -> None:
    with pytest.raises(FreecloudError) as refused:
        next(nodes[0].client.rest(path_of("files", "large/a"), "0" * 32, 1))
    assert refused.value.stable_code == "precondition"


def test_an_upload_that_is_repeated_sends_what_is_not_there(nodes: list[Daemon], tmp_path: Path) -> None:
    first, second = nodes
    mine = tmp_path / "mine"
    mine.mkdir()
    for name, content in {"changed": b"one", "empty": b"", "large.jpg": LARGE}.items():
        (mine / name).write_bytes(content)
    first.client.call("PUT", "/v1/buckets/kept")
    first.client.call("PATCH", "/v1/buckets/kept", body={"versioning": "on"})
    shown = in_terminal("storage", "upload", str(mine), "--bucket", "kept", home=first.home)
    assert (shown.status, " of 3.0 MiB" in shown.raw) == (0, True), shown.raw
    (mine / "changed").write_bytes(b"two")
    (mine / "new").write_bytes(b"new")
    again = second.run("storage", "upload", str(mine), "--bucket", "kept", "--json")
    assert (again.status, again.err) == (0, "")
    keys = ["mine/changed", "mine/empty", "mine/large.jpg", "mine/new"]
    assert [json.loads(line)["key"] for line in again.out.splitlines()] == keys
    assert [each["key"] for each in first.client.get("/v1/versions/kept")["versions"]] == ["mine/changed", *keys]


def test_what_is_over_a_quota_is_refused_before_it_is_sent(nodes: list[Daemon], tmp_path: Path) -> None:
    client, sent = nodes[0].client, [0]
    client.call("PUT", "/v1/buckets/small", query={"quota_bytes": 64 * MIB})
    with (tmp_path / "huge").open("w+b") as file:
        file.truncate(128 * MIB)
        with pytest.raises(FreecloudError, match="quota"):
            client.send_file("PUT", path_of("small", "huge"), file, on_sent=sent.append)
    assert sent[-1] < 32 * MIB


def test_a_file_that_grows_is_not_kept_and_one_that_lies_is(nodes: list[Daemon], tmp_path: Path) -> None:
    client, path = nodes[0].client, tmp_path / "growing"
    path.write_bytes(LARGE[:MIB])
    with path.open("rb") as file, pytest.raises(FreecloudError, match="changed while"):
        client.send_file("PUT", path_of("files", "growing"), file, on_sent=lambda sent: os.truncate(path, MIB + 1))
    assert nodes[0].run("storage", "upload", "/proc/version").status == 0
    assert b"".join(client.content("GET", path_of("files", "version"))) == Path("/proc/version").read_bytes()
    assert not list(listed(client, "files", "growing"))


def test_a_file_that_is_rewritten_leaves_the_object_as_it_was(nodes: list[Daemon], tmp_path: Path) -> None:
    client, path = nodes[0].client, tmp_path / "rewritten"
    client.send_file("PUT", path_of("files", "rewritten"), io.BytesIO(b"last good copy"))
    path.write_bytes(LARGE)
    with path.open("rb") as file, path.open("r+b", 0) as writer, pytest.raises(FreecloudError, match="changed while"):
        client.send_file("PUT", path_of("files", "rewritten"), file, on_sent=lambda sent: writer.write(b"x"))
    assert b"".join(client.content("GET", path_of("files", "rewritten"))) == b"last good copy"


@pytest.mark.parametrize("system", ["macos", "windows"])
def test_other_systems_are_remote_clients(nodes: list[Daemon], tmp_path: Path, system: str) -> None:
    token = nodes[0].client.post("/v1/tokens", {"name": system, "scopes": ["admin"], "life_ms": 600_000})["token"]
    remote = os.environ | {"FREECLOUD_NODE": f"http://{nodes[0].addresses['http']}", "FREECLOUD_TOKEN": token}

    def run(*words: str | Path, status: int = 0) -> bytes:
        command = [sys.executable, "-m", "tests.tools.other_system", system, *words]
        done = subprocess.run(command, capture_output=True, env=remote, cwd=Path(__file__).parents[3], timeout=WAIT_S)
        assert done.returncode == status, done.stderr
        return done.stderr if status else done.stdout

    mine, back = tmp_path / system, tmp_path / "back" / system
    mine.mkdir()
    (mine / "a").write_bytes(LARGE)
    run("storage", "upload", mine)
    run("storage", "download", system, "--to", back.parent)
    assert (back / "a").read_bytes() == LARGE
    (back / "a").write_bytes(b"one\r\ntwo\n")
    run("storage", "sync", back)
    run("storage", "sync", mine, "--down", "--delete")
    assert (mine / "a").read_bytes() == b"one\r\ntwo\n"
    assert run("db", "query", "SELECT 42 AS n", "--csv") == b"n\n42\n"
    for words in (["demo"], ["db", "shell"], ["db", "backup", "-"]):
        assert b"Linux only" in run(*words, status=2)


def lines_of(name: str) -> list[dict[str, Any]]:
    """Of the outside data; without it the test skips."""
    if not (DATA / name).exists():
        missing_data(f"no shared/data/files/{name} beside the checkout")
    return [json.loads(line) for line in (DATA / name).read_text().splitlines()]


def test_real_files_come_back_through_another_node(nodes: list[Daemon], tmp_path: Path) -> None:
    samples = lines_of("MANIFEST.jsonl")
    put = nodes[0].run("storage", "upload", str(DATA), "--json")
    assert put.status == 0, put.err
    tags = {each["key"]: each["etag"] for each in map(json.loads, put.out.splitlines())}
    got = nodes[1].run("storage", "download", "files", "--to", str(tmp_path))
    assert got.status == 0, got.err
    for sample in samples:
        assert tags[f"files/{sample['path']}"] == sample["md5"], sample
        assert hashlib.sha256((tmp_path / "files" / sample["path"]).read_bytes()).hexdigest() == sample["sha256"], (
            sample
        )


def files_below(top: Path) -> dict[str, bytes]:
    return {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()}


def test_hostile_names_come_back_or_are_refused(nodes: list[Daemon], tmp_path: Path) -> None:
    first, second = nodes
    names = [(os.fsdecode(b64decode(each["name_b64"])), each) for each in lines_of("names.jsonl")]
    content = (DATA / "names-content.txt").read_bytes()
    for name, each in names:
        if each["ok_as_local_file"]:
            is_key = each["ok_as_s3_key"] and min(name) >= " "  # no key here holds a control character
            path = tmp_path / ("good" if is_key else "bad") / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content + os.fsencode(name))  # so that no two can be taken for each other
    put = first.run("storage", "upload", str(tmp_path / "good"))
    assert put.status == 0, put.err
    got = second.run("storage", "download", "good", "--to", str(tmp_path / "back"))
    assert got.status == 0, got.err
    assert files_below(tmp_path / "back" / "good") == files_below(tmp_path / "good") != {}
    assert (
        "already up to date" in second.run("storage", "sync", str(tmp_path / "back" / "good"), "--down", "--delete").err
    )
    bad = first.run("storage", "upload", str(tmp_path / "bad"))
    assert (bad.status != 0, bad.out) == (True, ""), bad.err
    assert "no API endpoint at" not in bad.err
    assert bad.err.count("freecloud: ") == len(files_below(tmp_path / "bad"))

    # What no file can be called is a key all the same.
    first.client.call("PUT", "/v1/buckets/keys")
    keys = sorted(name for name, each in names if each["ok_as_s3_key"] and not each["ok_as_local_file"])
    for key in keys:
        first.client.send_file("PUT", path_of("keys", key), io.BytesIO(key.encode()))
    assert sorted(each["key"] for each in listed(second.client, "keys", "")) == keys
    assert [b"".join(second.client.content("GET", path_of("keys", key))).decode() for key in keys] == keys
    assert second.run("storage", "download", "a", "--bucket", "keys", "--to", str(tmp_path / "none")).status == 2
    assert not (tmp_path / "none").exists()
