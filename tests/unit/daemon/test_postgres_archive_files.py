"""The files of the PostgreSQL archive: in the bucket (a real index, with chunks in memory) and in a data directory."""

import io
import os
import struct
import tarfile

import pytest
import zstandard

from daemon.postgres.archive_replay import unpack
from daemon.postgres.archive_spool import Spool
from daemon.postgres.archive_store import ArchiveStore
from mesh.errors import DamagedError, UnavailableError
from scheduler.postgres import archive
from scheduler.postgres.archive import SEGMENT_BYTES, Base, segment_name
from storage.objects.incoming import streamed
from storage.objects.objects import Objects
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import MemoryCopies

ONE, TWO, THREE = (segment_name(1, number) for number in (1, 2, 3))


@pytest.fixture
def files(tmp_path):
    files, _, _ = fake_files(tmp_path, Objects(MemoryCopies()))
    return files


@pytest.fixture
def put(tmp_path):
    async def put(store, generation, name, content):
        with (tmp_path / "file").open("w+b") as file:
            file.write(content)
            file.truncate(len(content) if "." in name else SEGMENT_BYTES)
            file.seek(0)
            return await store.put_file(generation, name, file)

    return put


async def read(pieces):
    return b"".join([piece async for piece in pieces])


async def test_a_segment_is_never_overwritten(files, put):
    store, content = ArchiveStore(files, "a"), os.urandom(600_000)
    assert [await put(store, 1, ONE, each) for each in (content, content, b"other")] == [True, True, False]
    assert await put(store, 2, ONE, b"other")
    assert await read(store.read_file(1, ONE)) == content.ljust(SEGMENT_BYTES, b"\0")


async def test_copies_of_a_segment_may_differ_only_in_their_padding(files, put):
    def page(number, content=b"a"):
        return struct.pack("=8xQ", SEGMENT_BYTES + number * 8192).ljust(8192, content)

    store, wal = ArchiveStore(files, "a"), page(0) + page(1)
    assert await put(store, 1, ONE, wal + page(0))
    copies = (wal, wal + bytes(8192) + page(1), page(0) + page(1, b"b"), page(0), wal + page(2))
    assert [await put(store, 1, ONE, each) for each in copies] == [True, True, False, False, False]


async def test_a_base_backup_that_breaks_off_is_not_listed(files):
    async def broken():
        yield os.urandom(100_000)
        raise UnavailableError("this member is no longer the primary")

    store = ArchiveStore(files, "a")
    with pytest.raises(UnavailableError):
        await store.put_base(1, broken(), lambda: Base(1, 5, 1, 1, 1))
    assert await store.generations() == {}


async def test_pruning_leaves_the_kept_backup_whole_and_other_servers_alone(files, put):
    store, other = ArchiveStore(files, "a"), ArchiveStore(files, "b")
    await put(other, 1, ONE, b"")
    for generation in (1, 2):
        await put(store, generation, "00000002.history", b"1\t0/0\tno recovery target specified\n")
        for number in (1, 2):
            await put(store, generation, segment_name(2, number), b"")
            base = Base(generation, 10 * generation + number, 2, number, number)
            await store.put_base(generation, streamed(zstandard.compress(b"tar")), lambda base=base: base)
    listed = await store.generations()
    replays = archive.replays_of(listed, 2)
    assert [each.base.finished_ms for each in replays] == [11, 12, 21, 22]

    await store.prune(listed, replays[-1].base)
    assert await store.replays(2) == replays[-1:]
    assert {number: list(each.segments) for number, each in (await store.generations()).items()} == {
        2: [segment_name(2, 2)]
    }
    assert await read(store.read_base(replays[-1].base)) == b"tar"

    await store.delete_all()
    assert (await store.generations(), await other.has_file(1, ONE)) == ({}, True)


@pytest.fixture
def wal(tmp_path):
    (tmp_path / "data/pg_wal/archive_status").mkdir(parents=True)
    return tmp_path / "data/pg_wal"


def test_segments_that_a_crash_left_unmarked_are_marked(wal):
    for name in (ONE, TWO, THREE, f"archive_status/{ONE}.done", f"archive_status/{TWO}.00000028.backup.done"):
        (wal / name).touch()
    spool = Spool(wal.parent, None)
    spool.mark_before(3)
    assert list(spool.waiting()) == [TWO]
    spool.release(TWO)
    assert (spool.waiting(), (wal / f"archive_status/{TWO}.done").exists()) == ({}, True)


def test_links_and_short_files_in_a_data_directory_are_not_archived(wal, tmp_path):
    (tmp_path / "private").write_bytes(bytes(SEGMENT_BYTES))
    (wal / ONE).symlink_to(tmp_path / "private")
    (wal / TWO).write_bytes(b"short")
    os.mkfifo(wal / THREE)
    spool = Spool(wal.parent, None)
    with pytest.raises(OSError, match="symbolic links"):
        spool.open(ONE)
    for name in (TWO, THREE):
        with pytest.raises(DamagedError):
            spool.open(name)
    wal.symlink_to(wal.rename(tmp_path / "elsewhere"))
    with pytest.raises(NotADirectoryError):
        spool.waiting()


@pytest.mark.parametrize(("name", "kind"), [("../outside", tarfile.REGTYPE), ("link", tarfile.SYMTYPE)])
def test_a_base_backup_cannot_write_outside_its_directory(tmp_path, name, kind):
    packed, member = io.BytesIO(), tarfile.TarInfo(name)
    member.type = kind
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.addfile(member)
    with pytest.raises(DamagedError, match="invalid entry"):
        unpack(io.BytesIO(packed.getvalue()), tmp_path / "data")
    assert list(tmp_path.rglob("*")) == [tmp_path / "data"]


def wal_pages(number, pages, records):
    """Write the beginning of a segment. Its last page has the rest of a record, and then this many of 34 bytes."""
    content = b""
    for page in range(pages):
        header = struct.pack("=8xQI", number * SEGMENT_BYTES + page * 8192, 5).ljust(24 if page else 40, b"\0")
        content = content.ljust(page * 8192, b"\1") + header + bytes(8)
    for _ in range(records):
        content += struct.pack("=I4xQ", 34, number * SEGMENT_BYTES + len(content) - 40).ljust(40, b"\0")
    return content


@pytest.mark.parametrize(("pages", "records"), [(1, 0), (1, 3), (4, 1), (4, 2)])
def test_the_end_of_the_wal_is_found_among_the_remains_of_reused_files(tmp_path, pages, records):
    (wal := tmp_path / "pg_wal").mkdir()
    assert Spool(tmp_path, None).end() == (0, 0)
    old, new = wal_pages(1, 4, 50).ljust(SEGMENT_BYTES, b"\0"), wal_pages(3, pages, records)
    (wal / segment_name(1, 4)).write_bytes(wal_pages(4, 1, 1).ljust(SEGMENT_BYTES, b"\0"))
    (wal / segment_name(2, 3)).write_bytes(new + old[len(new) :])
    (wal / segment_name(2, 4)).write_bytes(old)
    assert Spool(tmp_path, None).end() == (2, 3 * SEGMENT_BYTES + len(new))


def test_a_copy_is_contradicted_only_by_wal_that_the_primary_lacks(tmp_path):
    def spool(name, *files):
        (wal := tmp_path / name / "pg_wal").mkdir(parents=True)
        for timeline, number, content in files:
            (wal / segment_name(timeline, number)).write_bytes(content.ljust(SEGMENT_BYTES, b"\0"))
        return Spool(tmp_path / name, None)

    sent, later = wal_pages(3, 2, 3), wal_pages(3, 2, 9)
    digest = spool("replica", (1, 3, sent[:-10] + b"\7" * 10)).digest()  # its last record is incomplete
    assert not spool("ahead", (1, 3, later)).contradicts(digest)
    assert not spool("promoted", (1, 2, b""), (2, 3, later)).contradicts(digest)
    assert not spool("removed", (1, 4, wal_pages(4, 1, 1))).contradicts(digest)
    assert spool("shorter", (1, 3, wal_pages(3, 2, 2))).contradicts(digest)
    assert spool("earlier", (1, 2, wal_pages(2, 4, 1))).contradicts(digest)
    assert spool("other", (1, 3, later.replace(b"\1\1", b"\2\1", 1))).contradicts(digest)


async def test_parts_add_up_to_the_beginning_of_their_segment(files, put):
    store, content = ArchiveStore(files, "a"), os.urandom(600_000)

    async def put_part(end, written=content):
        return await store.put_part(1, ONE, end, end, io.BytesIO(written))

    assert [await put_part(end) for end in (100, 100, 500_000, 500_040)] == [1, 1, 2, 3]
    assert await put_part(400_000) is None, "the server has gone back in time"
    assert await put_part(600_000, os.urandom(600_000)) is None, "and has written other WAL since"
    parts = (await store.generations())[1].parts
    assert await read(store.read_tail(1, parts)) == content[:500_040].ljust(SEGMENT_BYTES, b"\0")
    assert await store.can_read_file(1, parts[1].name)
    with pytest.raises(DamagedError):
        await read(store.read_tail(1, parts[1:]))
    await put(store, 1, ONE, content)
    assert await put_part(600_000) is None, "the segment was complete before"
