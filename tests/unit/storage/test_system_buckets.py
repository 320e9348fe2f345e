"""System buckets are closed to clients, and maintained like any other."""

from __future__ import annotations

import pytest

from daemon.config.home import NameListFile
from mesh.errors import MissingError, UsageError
from mesh.job import Jobs
from storage.maintenance.rekey import Rekey
from storage.objects.objects import Objects
from tests.unit.api.test_buckets import api
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import MemoryCopies, s3_server
from tests.unit.storage.test_files import PLAIN, stream

CONTENT = bytes(range(256)) * 100


async def with_system_bucket(files):
    system = files.with_system_buckets()
    for _ in range(2):
        await system.ensure_system_bucket("_volumes", deadline=1)
    await system.put("_volumes", "a", stream(CONTENT), PLAIN, change_s=1)
    return system


async def test_only_the_mesh_creates_one_and_only_under_such_a_name(tmp_path):
    files, _, keys = fake_files(tmp_path)
    with pytest.raises(UsageError, match="invalid bucket name"):
        await files.make_bucket("_volumes", deadline=1)
    with pytest.raises(MissingError):
        await files.ensure_system_bucket("_volumes", deadline=1)
    with pytest.raises(UsageError):
        await files.with_system_buckets().ensure_system_bucket("photos", deadline=1)
    assert (files.buckets(), keys.known) == ([], {})


async def test_an_s3_key_for_all_buckets_does_not_reach_it(tmp_path):
    server = await s3_server(tmp_path)
    system = await with_system_bucket(server.files)
    before = system.bucket("_volumes")
    answers = [
        await server.ask("PUT", "/photos/b", x_amz_copy_source="_volumes/a"),
        await server.ask("POST", "/_volumes/b?uploads"),
        await server.ask("POST", "/_volumes?delete", b"<Delete><Object><Key>a</Key></Object></Delete>"),
        *[await server.ask("GET", f"/_volumes{rest}") for rest in ("", "/a", "?versions", "?uploads", "?location")],
        *[await server.ask(method, "/_volumes/a") for method in ("PUT", "DELETE")],
        await server.ask("DELETE", "/_volumes"),
    ]
    assert {answer.error for answer in answers} == {(404, "NoSuchBucket")}
    assert (await server.ask("PUT", "/_volumes")).error == (400, "InvalidBucketName")
    listing = (await server.ask("GET", "/")).body
    assert (b"photos" in listing, b"_volumes" in listing) == (True, False)
    assert system.bucket("_volumes") == before


async def test_its_chunks_are_kept_and_re_encrypted(tmp_path):
    files, ledger, keys = fake_files(tmp_path, Objects(MemoryCopies()))
    system = await with_system_bucket(files)
    (name,) = [name async for name in files.chunks_of(system.bucket("_volumes"), system.find("_volumes", "a").content)]
    assert name in await files.needed_chunks()
    keys.renew(keys.remove_a_node())
    rekey = Rekey(files, ledger, keys, Jobs(), lambda kind, text: None, NameListFile(tmp_path / "rekey"))
    assert await rekey.reencrypt("_volumes") == 1
    await rekey.delete_unused_keys()
    assert list(keys.known.values()) == [[2]]


async def test_the_file_api_does_not_reach_it(tmp_path):
    async with api(tmp_path) as client:
        system = client.files.with_system_buckets()
        await system.ensure_system_bucket("_volumes", deadline=1)
        await system.put("_volumes", "a", stream(CONTENT), PLAIN, change_s=1)
        before, bucket = system.bucket("_volumes"), "/v1/buckets/_volumes"
        answers = [await client.ask(method, f"{bucket}/a") for method in ("GET", "PUT", "DELETE")]
        answers += [await client.ask(method, bucket) for method in ("GET", "DELETE")]
        for settings in (b'{"quota_bytes": 1}', b'{"versioning": "on"}'):
            answers.append(await client.ask("PATCH", bucket, settings, Content_Type="application/json"))
        assert {(status, b"bucket.missing" in body) for status, _, body in answers} == {(404, True)}
        for path in ("/v1/buckets", "/v1/buckets?name=_volumes"):
            status, _, body = await client.ask("GET", path)
            assert (status, b"_volumes" in body) == (200, False)
        assert system.bucket("_volumes") == before
