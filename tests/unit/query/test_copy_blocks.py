"""Reading COPY data by the block and by the column gives what reading it by the line and by the field gives."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from query import types
from query.catalog.definitions import Column
from query.context.settings import Settings
from query.copying.column_readers import read_column
from query.copying.options import CopyOptions
from query.copying.rows_in import LineReader
from query.errors import SqlError
from query.values.codecs import codec_of
from tests.tiers import sized

CSV = CopyOptions("csv", ",", "")
OPTIONS = (
    *(CopyOptions(delimiter=",", null=null) for null in ("\\N", "", "a", "\\", "\\\\")),
    *(CSV, CSV, replace(CSV, null="a"), replace(CSV, escape="\\"), replace(CSV, escape="a"), replace(CSV, header=True)),
)
PIECES = ("a", "é", "\\N", "\\\\", "\\n", '""', '"a"', '","', '"\n"', '"\r\n"') * 4
PIECES += ("\\", '"', ",", "\n", "\r", "\\.", "\\x41", "\0", "\1", "\2", "\3", "n", ".")


def read(data: bytes, options: CopyOptions, width: int, size: int, blocks: list[int] | None) -> object:
    reader, rows = LineReader(options, "t", "abc"[:width]), []
    try:
        for piece in (*(data[at : at + size] for at in range(0, len(data), size)), b""):
            is_tried = piece and blocks is not None
            if is_tried and (block := reader.feed_block(piece, lambda columns: list(zip(*columns, strict=True)))):
                rows += block
                blocks.append(len(block))
            else:
                rows += [tuple(line.fields) for line in reader.feed(piece, is_last=not piece)]
            reader.check()
    except SqlError as error:
        return rows, error.what, error.fields
    return rows


def test_blocks_have_the_same_fields_and_line_numbers() -> None:
    random, blocks, count = Random(1), [], sized(1500, full=150_000)
    for _ in range(count):
        options, width, ending = random.choice(OPTIONS), random.randint(1, 3), random.choice(("\n", "\r\n"))
        lines = [["".join(random.choices(PIECES, k=random.randrange(3))) for _ in range(width)] for _ in range(6)]
        data = ending.join(map(",".join, [["a"] * width, *lines, ["too many"] * 4])).encode()
        case = data, options, width, random.choice((3, 8, 20))
        assert read(*case, blocks) == read(*case, None), case
    assert len(blocks) > count / 2


MOMENTS = ("2024-02-29 23:59:59", "0001-01-01T00:00:00.5", "1999-12-31 20:00:50.123456")
ZONED = (*MOMENTS, *(moment + zone for moment in MOMENTS for zone in ("Z", "+15", "-03:30")))


@pytest.mark.parametrize(
    ("type_", "typmods", "usual"),
    [
        (types.INT2, (-1,), ("32767", "-32768", "0")),
        (types.INT8, (-1,), ("9223372036854775807", "-10")),
        (types.FLOAT8, (-1,), ("-0", "1.5e-99", "12.25e+30")),
        (types.NUMERIC, (-1, (4 << 16) + 6, (3 << 16) + 4), ("0.00", "-10.50", "100")),
        (types.VARCHAR, (-1, 7), ("abc", "é ")),
        (types.UUID, (-1,), ("a0eebc99-9C0B-4ef8-bb6d-6bb9bd380a11",)),
        (types.DATE, (-1,), ("2024-02-29", "0001-10-30")),
        (types.TIMESTAMP, (-1, 0, 3), ZONED),
        (types.TIMESTAMPTZ, (-1, 0, 3), ZONED),
    ],
)
def test_columns_have_the_values_of_the_codec(type_: int, typmods: tuple[int, ...], usual: tuple[str, ...]) -> None:
    random, codec = Random(type_), codec_of(type_)
    for _ in range(sized(300, full=30_000)):
        text, column = random.choice(usual), Column(1, "c", type_, random.choice(typmods))
        settings, at = Settings(random.choice(("UTC", "Europe/Berlin"))), random.randrange(len(text) + 1)
        changed = text[:at] + random.choice(("", *"01234569-+_ .e٣")) + text[at + random.randrange(2) :]
        fields = random.sample([text, changed, None], 3)
        try:
            values = [None if each is None else codec.read_text(each, column.typmod, settings) for each in fields]
        except SqlError:
            with pytest.raises(SqlError):
                read_column(fields, column, settings)
        else:
            assert repr(read_column(fields, column, settings)) == repr(values), fields
