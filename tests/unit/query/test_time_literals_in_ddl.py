"""A date or time in a table's definition keeps its original meaning in any session that writes or dumps the table."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.query.clients import say, sessions_at

SHOWN = """SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass
UNION ALL SELECT indexdef FROM pg_indexes WHERE tablename = 't'"""

TOKYO = "SET timezone = 'Asia/Tokyo'", "SET datestyle = 'ISO, DMY'", "CREATE TABLE t (z timestamptz, s text)"


@pytest.mark.parametrize(
    "definition",
    [
        "ALTER TABLE t ALTER z SET DEFAULT timestamptz '02/01/2020'",
        "ALTER TABLE t ADD CHECK (z > '02/01/2020')",
        "ALTER TABLE t ADD CHECK (z = ANY ('{02/01/2020}'))",
        "ALTER TABLE t ADD y bool GENERATED ALWAYS AS (z IN ('02/01/2020', 'infinity')) STORED",
        "CREATE UNIQUE INDEX ON t (s) WHERE z > '02/01/2020'",
    ],
)
async def test_a_backup_in_another_zone_has_the_same_moment(tmp_path: Path, definition: str) -> None:
    author, other = await sessions_at(tmp_path, 2)
    for text in (*TOKYO, definition):
        await say(author, text)
    assert "2020-01-01 15:00:00+00" in str(await say(other, SHOWN))


async def test_all_writers_generate_the_same_and_a_text_stays_as_it_is(tmp_path: Path) -> None:
    author, other = await sessions_at(tmp_path, 2)
    for text in (*TOKYO, "ALTER TABLE t ADD y bool GENERATED ALWAYS AS (z = '2020-1-2' AND s = '2020-1-2') STORED"):
        await say(author, text)
    for each in (author, other):
        assert list(await say(each, "INSERT INTO t VALUES ('2020-01-01 15:00+00', '2020-1-2') RETURNING y")) == [(1,)]
