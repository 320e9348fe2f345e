"""Remotes on real nodes, with Garage and with doubles of S3, Supabase and Firebase."""

from __future__ import annotations

import io
import os
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cli.storage.paths import make_if_missing
from daemon.config.home import Home
from daemon.files.object_paths import path_of
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until, with_overrides
from tests.e2e.dialog import dialog
from tests.e2e.firebase import FirebaseDouble
from tests.e2e.garage import garage, needs_garage
from tests.e2e.s3_double import S3Double
from tests.e2e.secret_search import _memory_of_process, files_in, found_in
from tests.e2e.storage_double import BUCKET
from tests.e2e.supabase import SupabaseDouble

PASSPHRASE = {"FREECLOUD_VAULT_PASSPHRASE": "correct horse battery"}
MIB = 1 << 20


@pytest.fixture
def mesh(tmp_path: Path) -> Iterator[Cluster]:
    with cluster(tmp_path) as made:
        yield made


def start(mesh: Cluster, count: int) -> list[Daemon]:
    for number in range(1, count + 1):
        (home := mesh.folder / f"n{number}").mkdir(mode=0o700)
        (home / "freecloud.toml").write_text("[limits]\nremote_sweep_after_s = 1\n")
    return mesh.start(count)


def run(node: Daemon, *words: str, stdin: str = "", status: int = 0) -> Done:
    done = replace(node, environment=node.environment | PASSPHRASE).run(*words, stdin=stdin)
    assert done.status == status, done.err
    return done


def secret_of(service: Any) -> str:
    credential = service.credential
    return credential.get("secret_access_key") or credential.get("key") or credential["service_account"]


def add(node: Daemon, service: Any, *flags: str, secret: str = "", status: int = 0) -> Done:
    words = ["storage", "remote", "add", service.kind, "--name", "far"]
    words += [f"--{name.replace('_', '-')}={value}" for name, value in service.settings.items()]
    if service.kind == "s3":
        words += ["--access-key-id", service.credential["access_key_id"]]
    return run(node, *with_overrides(*words, *flags), stdin=secret or f"\ufeff{secret_of(service)}\r\n", status=status)


def upload(node: Daemon, key: str, size: int) -> bytes:
    content = os.urandom(size)
    make_if_missing(node.client)
    node.client.send_file("PUT", path_of("files", key), io.BytesIO(content))
    return content


def read(node: Daemon, key: str) -> bytes:
    return b"".join(node.client.content("GET", f"/v1/buckets/files/{key}"))


def wait_for(node: Daemon, **wanted: object) -> dict[str, Any]:
    def reached() -> dict[str, Any]:
        (remote,) = node.client.get("/v1/remotes")["remotes"]
        assert {name: remote[name] for name in wanted} == wanted, remote
        return dict(remote)

    return wait_until(f"the remote has {wanted}", reached)


def wait_for_warning(node: Daemon, text: str) -> None:
    wait_until(f"status warns of {text!r}", lambda: any(text in each for each in node.status()["warnings"]))


def chunks_on(node: Daemon) -> int:
    return int(node.client.get("/v1/files")["chunks_here"])


def lose_all_chunks(mesh: Cluster) -> None:
    for node in mesh.nodes:
        node.kill_daemon()
        shutil.rmtree(Home(node.home).chunks)
    for node in mesh.nodes:
        assert node.up().status == 0
    wait_until("all see all", lambda: all(mesh.alive(node) == len(mesh.nodes) for node in mesh.nodes))


def test_a_lost_file_is_read_from_the_remote(mesh: Cluster) -> None:
    (node,) = start(mesh, 1)
    with S3Double() as service:
        content = upload(node, "a", MIB + 5)
        assert "not a backup" in add(node, service, "--endpoint", f"{service.url}/{BUCKET}").err
        wait_for(node, state="ok", chunks=2, endpoint=service.url)
        lose_all_chunks(mesh)
        assert wait_until("the file can be read", lambda: read(node, "a")) == content
        assert run(node, "storage", "remote", "remove", "far", "--delete-data", "--json").json["deleted_chunks"] == 2
        assert service.objects == {}
    assert read(node, "a") == content


@pytest.mark.nightly
@pytest.mark.parametrize(
    "serve",
    [SupabaseDouble, FirebaseDouble, pytest.param(garage, marks=needs_garage)],
    ids=["supabase", "firebase", "garage"],
)
def test_lost_files_are_restored_through_a_node_that_is_not_the_keeper(mesh: Cluster, serve: Any) -> None:
    keeper, other = start(mesh, 2)
    with serve() as service:
        before = upload(other, "before", 2 * MIB + 5)
        assert "not a backup" in add(keeper, service).err
        after = upload(other, "after", 100_000)
        remote = wait_for(other, state="ok", chunks=4, waiting=0)
        assert [each["name"] for each in remote["keepers"]] == ["n1"]
        assert remote["used_bytes"] > len(before) + len(after)

        lose_all_chunks(mesh)
        assert wait_until("the file can be read", lambda: read(other, "before")) == before
        wait_until("a check restores the other file", lambda: other.run("storage", "check").status == 0)
        wait_until("both nodes have every chunk", lambda: chunks_on(keeper) == chunks_on(other) == 4)

        removed = run(other, "storage", "remote", "remove", "far", "--delete-data", "--json").json
        assert removed == {"name": "far", "deleted_chunks": 4}
    assert other.client.get("/v1/vault")["entries"] == other.client.get("/v1/remotes")["remotes"] == []
    assert read(keeper, "after") == after


@pytest.mark.nightly
def test_a_remote_that_fails_its_test_or_is_misspelt_stores_nothing(mesh: Cluster) -> None:
    (node,) = start(mesh, 1)
    with S3Double() as service:
        assert "nothing was stored" in add(node, service, secret="wrong", status=4).err
        assert "nothing was stored" in add(node, service, "--bucket", "other", status=3).err
        service.requests.clear()
        for flags, text in (
            (["--name", "Far Away"], "invalid remote name"),
            (["--cap", "5"], "at least 1MB"),
            (["--cap", "lots"], "invalid size"),
            (["--keeper", "nobody"], "not a trusted node"),
            (["--project", "x"], "does not apply"),
            (["--access-key-id", ""], "no access key id"),
            (["--secret-file", secret_of(service)], "does not exist"),
        ):
            done = add(node, service, *flags, status=2)
            assert text in done.err and secret_of(service) not in done.err
        assert "no secret access key" in add(node, service, secret="\n", status=2).err
        assert service.requests == [] and not node.client.get("/v1/vault")["exists"]
        add(node, service)
        assert "already exists" in add(node, service, status=1).err
        assert "already uses this bucket" in add(node, service, "--name", "near", status=1).err
        assert service.objects == {}
    assert "no remote" in run(node, "storage", "remote", "remove", "near", status=3).err


@pytest.mark.nightly
def test_only_unused_chunks_under_the_prefix_are_deleted_and_the_cap_holds(mesh: Cluster) -> None:
    (node,) = start(mesh, 1)
    with S3Double() as service:
        prefix = add(node, service, "--cap", "3MB", "--json").json["prefix"]
        foreign = {"photo.jpg": b"1", f"{prefix}chunks/notes.txt": b"2", f"freecloud/other/chunks/{'0' * 64}": b"3"}
        service.objects |= foreign
        first = upload(node, "a", MIB + 5)
        wait_for(node, state="ok", chunks=2)
        upload(node, "b", 3 * MIB)
        assert wait_for(node, state="full")["used_bytes"] <= 3_000_000
        wait_for_warning(node, "has reached its cap")
        run(node, "storage", "remote", "cap", "far", "10MB")
        wait_for(node, state="ok", chunks=5)
        assert not found_in(list(service.objects.values()), {"plaintext": first[:64]})

        lose_all_chunks(mesh)
        run(node, "storage", "rm", "b")
        wait_for(node, state="ok", chunks=2, unused=0)
        service.paused = True
        assert "last copies" in run(node, "storage", "remote", "remove", "far", "--delete-data", status=4).err
        service.paused = False
        wait_until("the remote answers", lambda: node.run("storage", "check").status == 0)
        assert "left 2 chunks" in run(node, "storage", "remote", "remove", "far").err
        assert read(node, "a") == first and len(service.objects) == 2 + len(foreign)

        add(node, service)
        run(node, "storage", "remote", "remove", "far", "--delete-data")
        assert service.objects == foreign


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("state", "switch", "value"),
    [("paused", "paused", True), ("throttled", "throttle_s", 1), ("full", "capacity", 0), ("refused", "revoked", True)],
)
def test_a_failing_remote_holds_up_nothing_and_catches_up(mesh: Cluster, state: str, switch: str, value: Any) -> None:
    keeper, other = start(mesh, 2)
    with SupabaseDouble() as service:
        add(keeper, service)
        healthy = getattr(service, switch)
        setattr(service, switch, value)
        content = upload(other, "a", 2 * MIB)
        assert read(keeper, "a") == content
        assert wait_for(other, state=state, waiting=2)["last_error"]
        wait_for_warning(keeper, "remote far")
        wait_for_warning(other, "remote far")
        setattr(service, switch, healthy)
        wait_for(other, state="ok", chunks=2, warning=None)


@pytest.mark.nightly
def test_altered_chunks_are_never_served(mesh: Cluster) -> None:
    (node,) = start(mesh, 1)
    with FirebaseDouble() as service:
        add(node, service)
        upload(node, "a", 100_000)
        wait_for(node, state="ok", chunks=1)
        ((key, sealed),) = service.objects.items()
        service.objects[key] = bytes(len(sealed))
        node.kill_daemon()
        assert node.up().status == 0
        wait_until("the chunk is copied again", lambda: service.objects[key] == sealed)
        wait_for_warning(node, "lost or altered 1")

        service.objects[key] = bytes(len(sealed))
        lose_all_chunks(mesh)
        assert "cannot read a chunk" in run(node, "storage", "cat", "a", status=5).err
        assert run(node, "storage", "check", "--json", status=1).json["lost"] == 1


@pytest.mark.nightly
def test_a_second_keeper_takes_over(mesh: Cluster) -> None:
    first, second, third = start(mesh, 3)
    mesh.wait_voters()
    with SupabaseDouble() as service:
        add(third, service, "--keeper", "n1", "--keeper", "n2")
        upload(third, "a", 2 * MIB)
        assert [each["active"] for each in wait_for(third, state="ok", chunks=2)["keepers"]] == [True, False]
        first.kill_daemon()
        wait_until("an upload succeeds", lambda: upload(third, "b", MIB))
        assert [each["active"] for each in wait_for(third, state="ok", chunks=3)["keepers"]] == [False, True]
        assert first.up().status == 0
        wait_until("the first works again", lambda: wait_for(second, state="ok", chunks=3)["keepers"][0]["active"])
        upload(second, "c", MIB)
        wait_for(third, state="ok", chunks=4)


@pytest.mark.nightly
def test_the_vault_commands_handle_a_remote_and_no_node_sees_its_secret(mesh: Cluster) -> None:
    first, second = start(mesh, 2)
    with SupabaseDouble() as service:
        add(first, service)
        upload(first, "a", MIB)
        wait_for(first, state="ok", chunks=1)
        secrets = {"key": secret_of(service).encode()}
        assert first.pid is not None
        assert not found_in(files_in(first.home), secrets)
        assert not found_in(_memory_of_process(first.pid), secrets), "only its child process may have it"
        assert "(manual)" in run(first, "vault", "list").out
        assert "no credential is due" in run(first, "vault", "rotate").err
        assert run(first, "auth", "status", "--json").json == {"logins": []}
        assert "remote-far" not in str(first.client.get("/v1/providers"))
        for words in (["unlock"], ["lock"], ["allow", "far", "--on", "n2"], ["disallow", "remote-far", "--on", "n1"]):
            run(first, "vault", *words)
        assert "a former keeper could read the credential of remote far" in first.run("doctor").out
        assert "storage remote rotate far" in run(first, "vault", "rotate", status=1).err
        assert "storage remote rotate far" in run(first, "vault", "rotate", "remote-far", status=4).err

        assert "unchanged" in run(first, "storage", "remote", "rotate", "far", stdin="sb_secret_x", status=4).err
        service.credential = {"key": "sb_secret_new"}
        run(first, "storage", "remote", "rotate", "far", stdin="sb_secret_new")
        assert not [each for each in first.status()["warnings"] if "former keeper" in each]
        first.environment["FREECLOUD_VAULT_NEW_PASSPHRASE"] = PASSPHRASE["FREECLOUD_VAULT_PASSPHRASE"]
        run(first, "vault", "passphrase")
        upload(first, "b", MIB)
        assert [each["name"] for each in wait_for(first, state="ok", chunks=2)["keepers"]] == ["n2"]

        run(first, "vault", "reset", "--yes")
        wait_for(second, state="no-credential")
        run(first, "storage", "remote", "rotate", "far", stdin="sb_secret_new")
        wait_for(second, state="ok", chunks=2)


@pytest.mark.nightly
def test_a_terminal_asks_for_the_key_the_vault_and_whether_to_delete(mesh: Cluster) -> None:
    (node,) = start(mesh, 1)
    passphrase = PASSPHRASE["FREECLOUD_VAULT_PASSPHRASE"]
    with S3Double() as service:
        with dialog(node, "storage", "remote", "add", "s3", "--endpoint", service.url, "--bucket", BUCKET) as user:
            user.answer("Access key id:", service.credential["access_key_id"])
            user.answer("Paste the secret access key", secret_of(service))
            user.answer("Create it now", "")
            user.answer("New vault passphrase:", passphrase)
            user.answer("Repeat it:", passphrase)
            assert user.finish() == 0 and secret_of(service) not in user.shown, user.shown
        upload(node, "a", MIB)
        wait_for(node, state="ok", chunks=1)
        assert "1.0 MiB of 954 MiB" in run(node, "storage", "remote", "list").out
        with dialog(node, "storage", "remote", "remove", "s3") as user:
            user.answer(r"Also delete 1 chunk \(1.0 MiB\) under freecloud/", "y")
            user.answer("Vault passphrase:", passphrase)
            assert user.finish() == 0, user.shown
        assert service.objects == {}
