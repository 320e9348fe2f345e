"""Snapshot repositories over restic's REST protocol, on a real object index whose chunks are in memory."""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import asynccontextmanager

import httpx
import pytest
import trio

from daemon.apps.volumes import repositories as module
from daemon.apps.volumes import rest_server
from daemon.apps.volumes.repositories import BUCKET, Repositories
from daemon.cluster import system_objects
from mesh.errors import (
    ConflictError,
    DamagedError,
    ExhaustedError,
    MissingError,
    NoQuorumError,
    OutcomeUnknown,
    RefusedError,
    UsageError,
)
from storage.objects.incoming import streamed
from storage.objects.objects import Objects
from tests.tools.folder_repository import allow
from tests.tools.restic import require_restic
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import MemoryCopies

PACK = bytes(range(256)) * 400


def path_of(folder, content):
    return f"{folder}/{hashlib.sha256(content).hexdigest()}"


class Store:
    def __init__(self, folder):
        self.files, self.ledger, _ = fake_files(folder, Objects(MemoryCopies()))
        self.now_ms = 1_000_000
        self.repositories = Repositories(self.files, now_ms=lambda: self.now_ms)

    @asynccontextmanager
    async def client(self, repository_id="app", check_write=allow):
        async with self.repositories.serve(repository_id, check_write=check_write) as self.served:
            url = self.served.url.removeprefix("rest:")
            async with httpx.AsyncClient(base_url=url, trust_env=False, verify=False, timeout=None) as client:  # noqa: S501, S113
                yield client

    def stored(self):
        page = self.files.with_system_buckets().page(BUCKET, prefix="", delimiter="", after="", limit=1000)
        return [stored.key for stored in page.objects]


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path)


async def post(client, folder, content):
    return (await client.post(path_of(folder, content), content=content)).status_code


async def test_only_new_files_are_compared_with_their_names(store):
    async with store.client() as client:
        assert await post(client, "data", PACK) == 200
    await store.repositories.check_files("app", known=())
    await store.repositories._repository("app").write(path_of("data", b"other"), streamed(PACK), len(PACK))
    await store.repositories.check_files("app", known=await store.repositories.files("app"))
    with pytest.raises(DamagedError):
        await store.repositories.check_files("app", known=[path_of("data", PACK)])


async def test_files_are_stored_listed_read_in_ranges_and_deleted(store, monkeypatch):
    monkeypatch.setattr(system_objects, "KEYS_MAX", 2)
    contents = [PACK, b"a", b"bb", b"ccc", b""]
    async with store.client() as client:
        assert not store.served.exists
        assert (await client.get("data/")).json() == []
        assert (await client.head("config")).status_code == 404
        assert (await client.post("config", content=b"settings")).status_code == 200
        assert [await post(client, "data", content) for content in contents] == [200] * 5
    async with store.client() as client:
        assert store.served.exists
        listing = await client.get("data/")
        assert listing.headers["content-type"] == "application/vnd.x.restic.rest.v2"
        assert {f"data/{each['name']}": each["size"] for each in listing.json()} == {
            path_of("data", content): len(content) for content in contents
        }
        pack = path_of("data", PACK)
        assert (await client.get(pack)).content == PACK
        assert (await client.get(path_of("data", b""))).content == b""
        assert (await client.head(pack)).headers["content-length"] == str(len(PACK))
        part = await client.get(pack, headers={"range": "bytes=10-19"})
        assert (part.status_code, part.content) == (206, PACK[10:20])
        assert (await client.get(pack, headers={"range": f"bytes={len(PACK)}-"})).status_code == 416
        assert [(await client.delete(pack)).status_code for _ in range(2)] == [200, 200]
        assert (await client.get(pack)).status_code == 404


async def test_a_job_needs_its_password_and_sees_only_its_repository(store):
    async with store.client("app") as client:
        await post(client, "data", PACK)
    async with store.client("ap") as client:
        assert (await client.get("data/")).json() == []
        assert (await client.get(path_of("data", PACK))).status_code == 404
        for path in ("%2e%2e/app/" + path_of("data", PACK), "data/short", "other/", "config/"):
            assert (await client.get(path)).status_code == 404
        assert (await client.get("data/", auth=("restic", "wrong"))).status_code == 401
        assert (await client.get("data/", auth=lambda request: request)).status_code == 401
    with pytest.raises(OSError, match="connect"):
        await trio.open_tcp_stream("127.0.0.1", store.served.port)
    with pytest.raises(UsageError):
        store.repositories.serve("app/data")


async def test_locks_last_one_job_and_need_no_right_to_write(store):
    async with store.client(check_write=None) as client:
        assert await post(client, "locks", b"lock") == 200
        assert (await client.get(path_of("locks", b"lock"))).content == b"lock"
        assert len((await client.get("locks/")).json()) == 1
    async with store.client() as client:
        assert (await client.get("locks/")).json() == []
    assert store.files.buckets() == []


async def fails(store, error, request, **options):
    """Assert that a request cancels the job with this error."""

    async def job():
        async with store.client(**options) as client:
            await request(client)
            await trio.sleep_forever()

    with pytest.raises(error):
        await job()


async def test_a_refused_write_or_delete_ends_the_job_and_changes_nothing(store):
    async def fenced():
        raise ConflictError("the volume has moved")

    async with store.client() as client:
        await post(client, "data", PACK)
    before = store.stored()
    for check_write, error in ((None, RefusedError), (fenced, ConflictError)):
        await fails(store, error, lambda client: post(client, "data", b"new"), check_write=check_write)
        await fails(store, error, lambda client: client.delete(path_of("data", PACK)), check_write=check_write)
    assert store.stored() == before


async def test_a_job_that_is_fenced_during_an_upload_stores_nothing(store):
    checks = []

    async def fenced_later():
        checks.append(1)
        if len(checks) > 1:
            raise ConflictError("the volume has moved")

    await fails(store, ConflictError, lambda client: post(client, "data", PACK), check_write=fenced_later)
    assert store.stored() == []


async def test_a_damaged_or_oversized_file_and_a_second_config_are_refused(store, monkeypatch):
    async with store.client() as client:
        await client.post("config", content=b"first")
    await fails(store, RefusedError, lambda client: client.post("config", content=b"second"))
    await fails(store, DamagedError, lambda client: client.post(path_of("data", PACK), content=PACK[1:]))
    monkeypatch.setattr(rest_server, "FILE_BYTES_MAX", 10)
    await fails(store, ExhaustedError, lambda client: post(client, "data", b"eleven bytes"))
    assert store.stored() == ["repositories/app/config"]


async def test_an_unavailable_store_is_retried_for_a_short_time(store):
    trouble = [NoQuorumError("no quorum")]

    async def check_write():
        if trouble:
            raise trouble[0]

    async with store.client(check_write=check_write) as client:
        assert await post(client, "data", b"a") == 503
        trouble.clear()
        assert await post(client, "data", b"a") == 200

    async def retry(client):
        assert await post(client, "data", b"b") == 503
        await trio.sleep(rest_server.RETRY_S)
        await post(client, "data", b"b")

    trouble.append(NoQuorumError("no quorum"))
    await fails(store, NoQuorumError, retry, check_write=check_write)


async def test_a_delete_with_an_unknown_outcome_is_not_retried(store):
    async with store.client() as client:
        await post(client, "data", PACK)
    store.ledger.fails = OutcomeUnknown("no response")
    await fails(store, OutcomeUnknown, lambda client: client.delete(path_of("data", PACK)))


async def test_a_node_without_a_quorum_does_not_serve_its_old_copy(store):
    store.ledger.stale, store.ledger.leader = NoQuorumError("no quorum"), None
    await fails(store, NoQuorumError, lambda client: client.get("data/"))


async def test_an_error_of_the_job_itself_is_raised_unchanged(store):
    async def request(client):
        json.loads("")

    await fails(store, json.JSONDecodeError, request)


async def test_creating_again_removes_the_key_of_an_interrupted_attempt_but_no_other(store):
    async with store.client() as client:
        await post(client, "keys", b"first")
        assert (await client.post("?create=true")).status_code == 200
        assert store.stored() == []
        await post(client, "keys", b"second")
        await post(client, "snapshots", b"snapshot")
    await fails(store, DamagedError, lambda client: client.post("?create=true"))
    assert len(store.stored()) == 2


async def test_deleting_a_repository_leaves_the_others(store):
    await store.repositories.delete("app")
    for name in ("app", "app2"):
        async with store.client(name) as client:
            await client.post("config", content=b"settings")
            for folder in ("keys", "data", "index", "snapshots"):
                await post(client, folder, b"content")
    for _ in range(2):
        await store.repositories.delete("app")
    assert [key.split("/")[1] for key in store.stored()] == ["app2"] * 5


async def test_uploads_are_read_back_and_expire_unless_kept(store, monkeypatch):
    monkeypatch.setattr(system_objects, "READ_BYTES", 30_000)
    repositories = store.repositories
    await repositories.delete_old_uploads(())
    old, kept, deleted = [await repositories.put_upload(streamed(PACK)) for _ in range(3)]
    async with repositories.read_upload(old) as chunks:
        assert b"".join([chunk async for chunk in chunks]) == PACK
    for _ in range(2):
        await repositories.delete_upload(deleted)
    with pytest.raises(MissingError):
        await repositories.read_upload(deleted).__aenter__()
    store.ledger.passed_ms = 3_600_000
    young = await repositories.put_upload(streamed(b""))
    store.now_ms += module.UPLOAD_KEPT_MS + 1000
    await repositories.delete_old_uploads({kept})
    assert set(store.stored()) == {f"uploads/{kept}", f"uploads/{young}"}


async def test_a_client_that_disconnects_does_not_end_the_job(store):
    large = PACK * 200
    async with store.client() as client:
        await post(client, "data", large)
        async with client.stream("GET", path_of("data", large)) as response:
            assert response.status_code == 200

        async def broken_off():
            yield large[:3_000_000]
            raise InterruptedError

        with pytest.raises(InterruptedError):
            await client.post(path_of("index", large), content=broken_off())
        assert (await client.get(path_of("data", large))).content == large
    assert len(store.stored()) == 1


@pytest.mark.nightly
@pytest.mark.slow
async def test_restic_saves_prunes_checks_and_restores_and_is_stopped_when_fenced(store, tmp_path):
    require_restic()
    (source := tmp_path / "source").mkdir()

    async def restic(*words, check_write=allow):
        async with store.repositories.serve("app", check_write=check_write) as served:
            environment = {"RESTIC_REPOSITORY": served.url, "PATH": os.environ["PATH"]}
            command = ["restic", "--insecure-no-password", "--no-cache", "--quiet", *words]
            await trio.run_process(command, env=environment, cwd=source)

    await restic("init")
    for _ in range(2):
        (source / "a").write_bytes(content := os.urandom(20 << 20))
        await restic("backup", ".")
    await restic("forget", "--keep-last", "1", "--prune")
    assert store.files.buckets()[0].size_bytes < 21 << 20
    await restic("check", "--read-data", check_write=None)
    await restic("restore", "latest", "--target", str(tmp_path / "out"), check_write=None)
    assert (tmp_path / "out" / "a").read_bytes() == content
    with pytest.raises(RefusedError, match="read-only"):
        await restic("backup", ".", check_write=None)
