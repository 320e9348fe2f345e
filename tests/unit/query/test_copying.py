"""What COPY reads and writes; `tests/conformance/test_copy.py` has PostgreSQL judge far more of it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.catalog.definitions import Column
from query.context.settings import DEFAULT_SETTINGS
from query.copying import rows_in
from query.copying.binary import END, HEADER, BinaryReader, binary_writer
from query.copying.options import CopyOptions
from query.copying.rows_in import LineReader
from query.copying.transfer import FromClient, ToClient
from query.errors import SqlError
from query.execution.reading.portals import MemoryResult
from query.prepared import ResultColumn, Row
from tests.unit.query.clients import say, sessions_at

TARGETS = (Column(1, "id", types.INT4), Column(2, "name", types.TEXT))
COLUMNS = (ResultColumn("id", types.INT4), ResultColumn("name", types.TEXT))
CSV = CopyOptions("csv", ",", "")


async def taken(said: bytes, options: CopyOptions, size: int = 1000) -> list[Row]:
    """The rows of what a client sends in pieces of this size."""
    rows: list[Row] = []

    async def insert(more: Sequence[Row], is_last: bool) -> int:
        rows.extend(more)
        return len(more)

    copy = FromClient(options, "t", TARGETS, DEFAULT_SETTINGS, insert)
    for at in range(0, len(said), size):
        await copy.write(said[at : at + size])
    assert await copy.finish() == f"COPY {len(rows)}"
    return rows


@pytest.mark.parametrize("size", [1, 5, 1000])
async def test_rows_come_back_from_what_was_written_in_every_format(size: int) -> None:
    rows = [(1, "a\tb"), (2, None), (3, 'say "hi"\n, \\N'), (None, ""), (5, "é")]
    for options in (CopyOptions(), CSV, CopyOptions("csv", ";", "-", header=True), CopyOptions("binary")):
        copy = ToClient(options, MemoryResult(COLUMNS, rows, ""), DEFAULT_SETTINGS)
        said = []
        while lines := await copy.read():
            said += lines
        assert copy.count == len(rows)
        assert await taken(b"".join(said), options, size) == rows


async def test_rows_that_come_one_by_one_are_inserted_together() -> None:
    sizes: list[int] = []

    async def insert(rows: Sequence[Row], is_last: bool) -> int:
        sizes.append(len(rows))
        return len(rows)

    copy = FromClient(CopyOptions(), "t", TARGETS, DEFAULT_SETTINGS, insert)
    for number in range(1000):
        await copy.write(b"%d\tx\n" % number)
    assert await copy.finish() == "COPY 1000"
    assert sizes == [512, 488]


async def test_the_first_mistake_is_told_with_its_place() -> None:
    with pytest.raises(SqlError) as refused:
        await taken(b"1\ta\nx\tb\n3\n", CopyOptions())
    assert refused.value.fields == {"W": 'COPY t, line 2, column id: "x"'}
    with pytest.raises(SqlError, match='missing data for column "name"') as refused:
        await taken(b"1\ta\n3\n4\tx\n", CopyOptions())
    assert refused.value.fields == {"W": 'COPY t, line 2: "3"'}


@pytest.mark.parametrize("kind", [LineReader, BinaryReader])
def test_a_long_row_in_small_pieces_is_not_looked_at_with_each(kind: type, monkeypatch: pytest.MonkeyPatch) -> None:
    looked_at = 0

    def count(found: object) -> object:
        def look(self: object, rest: bytes, *arguments: object, **more: object) -> object:
            nonlocal looked_at
            looked_at += len(rest)
            return found(self, rest, *arguments, **more)  # type: ignore[operator]

        return look

    name = "_take_lines" if kind is LineReader else "_row"
    monkeypatch.setattr(kind, name, count(getattr(kind, name)))
    reader = LineReader(CSV, "t", ("a",)) if kind is LineReader else BinaryReader("t", 1)
    size = 1_000_000
    begin, end = (b'"', b'"\n') if kind is LineReader else (HEADER + b"\0\1" + size.to_bytes(4, "big"), END)
    assert reader.feed(begin) == []
    for _ in range(size // 500):
        assert not reader.feed(b"x\n" * 250) or kind is BinaryReader
    reader.feed(end, is_last=True)
    assert looked_at < 5 * size


@pytest.mark.parametrize(
    ("said", "what"),
    [
        (b"PGCOPY", "COPY file signature not recognized"),
        (b"x" * 30, "COPY file signature not recognized"),
        (HEADER[:11] + b"\0\1\0\0" + bytes(4), "invalid COPY file header"),
        (HEADER + b"\0\3", "row field count is 3, expected 2"),
        (HEADER + b"\0\2\xff\xff\xff\xf0", "invalid field size"),
        (HEADER + b"\0\2\0\0", "unexpected EOF in COPY data"),
        (HEADER + END + b"x", "received copy data after EOF marker"),
    ],
)
def test_binary_rows_that_are_none_are_refused(said: bytes, what: str) -> None:
    reader = BinaryReader("t", 2)
    with pytest.raises(SqlError, match=what):
        reader.feed(said)
        reader.feed(b"", is_last=True)


def test_binary_rows_are_the_same_however_they_are_cut() -> None:
    said = HEADER + b"".join(binary_writer(COLUMNS)([(1, "a"), (None, "b" * 50), (3, None)])) + END
    whole = BinaryReader("t", 2).feed(said)
    assert [number for number, _ in whole] == [1, 2, 3]
    for size in (1, 7):
        reader, found = BinaryReader("t", 2), []
        for at in range(0, len(said), size):
            found += reader.feed(said[at : at + size])
        found += reader.feed(b"", is_last=True)
        assert found == whole


@pytest.mark.parametrize("size", range(1, 12))
async def test_a_piece_may_end_anywhere_within_quotes(size: int) -> None:
    assert await taken(b'1,"a\nb\nc"\n2,"""d\n"\n', CSV, size) == [(1, "a\nb\nc"), (2, '"d\n')]


@pytest.mark.parametrize("rows", [3, 512, 700])
async def test_rows_bring_their_identities_and_may_refer_to_later_ones(tmp_path: Path, rows: int) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, parent int REFERENCES t)")
    await say(session, "BEGIN")

    async def load(first: int, parent: int) -> str:
        copy = (await session.execute(await session.prepare("COPY t FROM STDIN", ()), ())).copy
        await copy.write(b"".join(b"%d\t%d\n" % (number, parent) for number in range(first, first + rows)))
        return await copy.finish()

    assert await load(1, parent=rows) == f"COPY {rows}"
    with pytest.raises(SqlError, match="violates foreign key constraint"):
        await load(1000, parent=-1)


@given(st.lists(st.sampled_from([b"\\", b"\\", b"n", b"t", b"x", b"4", b"q", b"\0"])).map(b"".join))
def test_the_usual_escapes_mean_the_same_on_the_short_way(raw: bytes) -> None:
    assert rows_in._without_escapes(raw) == rows_in.ESCAPED.sub(rows_in._unescaped, raw)
