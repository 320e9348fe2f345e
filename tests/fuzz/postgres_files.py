"""What PostgreSQL's programs write: a WAL page, a timeline history, a status update and the start of a dump."""

from __future__ import annotations

import hashlib
import io
import struct
from contextlib import suppress

from daemon.postgres.dump_locale import dump_locale, locale_warnings
from daemon.postgres.status_updates import StatusUpdates
from daemon.sql.dump.other_engines import sharding_as_comment, with_sharding, without_sharding
from mesh.errors import DamagedError
from scheduler.postgres import wal
from scheduler.postgres.archive import SEGMENT_BYTES, parse_history, segment_name, segment_number

PAGE = wal.PAGE.pack(SEGMENT_BYTES, 0).ljust(wal.FIRST_PAGE_HEADER_BYTES, b"\0")
UPDATE = struct.pack(">6sQQ16x?", b"d\0\0\0\x26r", 9, 8, False)
EXAMPLES = (
    *(PAGE + wal.RECORD.pack(length, SEGMENT_BYTES) for length in (30, 9000)),
    *(UPDATE, b"c" + UPDATE[1:]),
    b"1\t0/3000028\tno recovery target specified\n\n2\t1/A0000D8\tbefore 2030-01-01\n",
    b"--\n-- Dumped from a database with the locale en-US\n",
    b"PGDMP\0CREATE DATABASE a WITH LOCALE = 'English_United States.1252';\0",
    b"CREATE TABLE a (id int) WITH (shard_key = id, shard_values = 'a''\nb');",
)
WORDS = (b"\t", b"\n", b"/", b"'", b'"', b"\\", b"FFFFFFFF", b" ICU_LOCALE = '", b"CREATE DATABASE ", b"\n-- sharded ")
PARSERS = {
    "scheduler/postgres/wal.py": "",
    "daemon/postgres/status_updates.py": "",
}


def parse(raw: bytes) -> None:
    end = wal.end_of_segment(segment_name(1, 1), io.BytesIO(raw.ljust(wal.PAGE_BYTES, b"\0")).read)
    assert end == 0 or SEGMENT_BYTES < end <= SEGMENT_BYTES + max(len(raw), wal.PAGE_BYTES)
    if end:
        name, padded = segment_name(1, 1), raw.ljust(wal.PAGE_BYTES, b"\0")
        length = wal.received_bytes(name, io.BytesIO(padded).read)
        assert wal.digest_of(name, length, io.BytesIO(padded).read).digest == hashlib.sha256(padded[:length]).digest()
    updates = StatusUpdates()
    assert not updates.is_needless(0.0, raw)
    assert not updates.is_needless(0.1, raw) or raw.startswith(UPDATE[:6])
    with suppress(DamagedError):
        assert segment_number(parse_history(3, raw).name_of(5000)[-24:]) == 5000
    assert all(each.isprintable() for each in locale_warnings(dump_locale(raw), "a", "C"))
    statement = raw.decode(errors="replace")
    if (plain := without_sharding(statement)) != statement:
        assert without_sharding(with_sharding(sharding_as_comment(statement))) == plain
