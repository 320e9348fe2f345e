"""The parts of one app's restore from a backup that need no node."""

from __future__ import annotations

import hashlib
import io
from dataclasses import replace

import pytest

from daemon.apps.projects.checkpoints import (
    DAY_MS,
    Checkpoint,
    SavedDatabase,
    appended,
    unexpired,
)
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.one_app import app_records, current_objects
from daemon.backup.archiving.one_app_survey import Survey
from daemon.base import padding
from daemon.deploys.checkpoints import imported_files
from daemon.deploys.checkpoints.imported_files import checked_files, replace_files
from daemon.secrets.app_secrets import release_variables
from daemon.sql.dump.record_stream import read_records
from mesh.errors import MissingError, UsageError
from storage.objects.incoming import Upload, streamed
from tests.unit.storage.fake_files import fake_files

BUCKET = "photos"


def entry(section, kind, body=b"", **header):
    return Entry(section, kind, header, io.BytesIO(body))


def bucket(name):
    return entry("files", "bucket", name=name)


def version(key, content, *, is_whole=True, name=BUCKET):
    digest = hashlib.md5(content, usedforsecurity=False)
    header = {"size_bytes": len(content), "etag": digest.hexdigest(), "content_type": "text/plain", "headers": {}}
    body = content + digest.digest() if is_whole else content[:1]
    return entry("files", "object", body, bucket=name, key=key, number=1, modified_ms=1, **header)


def encoded(*entries):
    return b"".join(current_objects(enumerate(entries), BUCKET, ()))


async def upload(content):
    return b"".join([piece async for piece in checked_files(streamed(content))])


async def ignore(text):
    pass


def test_only_the_current_whole_objects_of_the_bucket_are_sent():
    def entries():
        marker = entry("files", "delete-marker", bucket=BUCKET, key="deleted", number=2, modified_ms=1)
        replaced = version("a", b"replaced meanwhile", is_whole=False)
        kept = [version("a", b"new"), version("a", b"old")]
        return [bucket(BUCKET), replaced, *kept, marker, version("deleted", b"x"), bucket(BUCKET), bucket("other")]

    survey = Survey()
    survey.inspect("files", iter(entries()))
    listed = enumerate([*entries(), version("z", b"another's", name="other")])
    assert b"".join(current_objects(listed, BUCKET, survey.truncated)) == encoded(version("a", b"new"))


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (encoded(version("b", b"1"), version("a", b"2")), "out of order"),
        (encoded(version("a", b"heron")).replace(b"heron", b"egret"), "checksum mismatch"),
        (encoded(version("a", b"heron"))[:-1], "ended early"),
    ],
)
async def test_a_damaged_upload_of_files_is_refused(content, cause):
    with pytest.raises(UsageError, match=cause):
        await upload(content)


@pytest.mark.parametrize("saved", ["", "a", "bdh", "abcdefghi", "é"])
async def test_a_bucket_gets_exactly_the_uploaded_files(tmp_path, monkeypatch, saved):
    monkeypatch.setattr(imported_files, "KEYS_MAX", 2)
    files, ledger, _ = fake_files(tmp_path, inline=True)
    await files.make_bucket(BUCKET, 0, deadline=1)
    for key in "bcdfg":
        await files.put(BUCKET, key, streamed(b"b" if key == "b" else b"newer"), Upload("text/plain"), change_s=1)
    content = await upload(encoded(*(version(key, key.encode()) for key in saved)))

    await replace_files(files, BUCKET, streamed(content), ignore)
    listed = files.page(BUCKET, prefix="", delimiter="", after="", limit=100).objects
    ledger.index.close_file()
    assert {each.key: each.etag for each in listed} == {key: version(key, key.encode()).header["etag"] for key in saved}


def test_only_the_rows_that_can_be_the_apps_are_sent():
    def rows(table, owner):
        return entry("databases", "rows", b"1\tone\n2\ttwo\n", table=table, owner=owner)

    entries = [rows("app_web.a", "freecloud"), rows("app_crm.b", "app_crm"), rows("public.c", "app_web")]
    entries += [entry("databases", "end"), rows("app_web.of_another_database", "app_web")]
    content = b"".join(app_records(enumerate(entries), ["web"]))
    pieces = [content[start : start + 7] for start in range(0, len(content), 7)]

    assert [each.header.get("table") for each in read_records(pieces)] == ["app_web.a", "public.c", None]
    assert [list(each.body) for each in read_records(pieces)] == [[b"1\tone\n", b"2\ttwo\n"]] * 2 + [[]]


def test_the_last_attempt_at_a_volume_counts_unless_it_was_given_up():
    survey = Survey()
    attempts = [entry("volumes", "volume", b"tar", app=app, name="data") for app in ("crm", "crm", "web")]
    survey.inspect("volumes", iter([*attempts, entry("volumes", "missing-volume", app="web", name="data", why="down")]))
    assert (survey.volumes, survey.missing_volumes) == ({("crm", "data"): (1, 3)}, {("web", "data"): "down"})
    with pytest.raises(MissingError, match="no app or project 'web'"):
        survey.find_group("web")


@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
async def test_a_stalled_upload_is_padded_and_arrives_unchanged(monkeypatch, piece_bytes):
    async def received(body):
        async def pieces():
            for start in range(0, len(body), piece_bytes):
                yield body[start : start + piece_bytes]

        return b"".join([piece async for piece in padding.unpadded(pieces())])

    monkeypatch.setattr(padding, "PAUSE_S", 0.0)
    monkeypatch.setattr(padding, "PADDING_BYTES", 20)
    assert len(b"".join(padding.padded([b""]))) > 20
    body = b"".join(padding.padded([b"heron", b"", b" and egret"]))
    assert await received(body) == b"heron and egret"
    with pytest.raises(UsageError, match="ended early"):
        await received(body[:-1])


def test_a_release_gets_the_batch_that_it_lists_and_no_pending_one():
    records = {"env:web": b'{"A":["1",5],"B":["1",5]}', "env:web:1": b'{"B":["",6,2]}', "env:web:2": b'{"A":["2",7]}'}
    variables = release_variables("web", ["env:web", "env:web:1"], records)
    assert {name: each.value for name, each in variables.items()} == {"A": "1"}


def test_a_copy_displaces_no_dump_keeps_its_own_and_expires_after_a_day():
    manual = Checkpoint("manual", 0, True, {}, {}, databases={"web": SavedDatabase("dump", {})})
    before = appended(appended([], manual), manual)
    history = appended(appended(before, replace(manual, reason="copy")), replace(manual, reason="copy"))
    assert history[:-1] == before

    history = appended(appended(history, manual), manual)
    assert [each.reason for each in history if each.objects] == ["copy", "manual", "manual"]
    assert {each.reason for each in unexpired(history, DAY_MS, lasting=(), with_data=())} == {"manual"}
