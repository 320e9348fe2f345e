"""Padding of `char` values that cannot be preserved is refused, and padding that can still allows an index."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from query.session.session import SqlSession
from tests.unit.query.clients import say, sessions_at


async def with_table(folder: Path) -> SqlSession:
    (session,) = await sessions_at(folder, 1)
    await say(session, "create table t (c char(4) unique, b bpchar unique, a bpchar[])")
    await say(session, "create index on t (coalesce(c, 'none'))")
    await say(session, "insert into t values ('a', 'a', '{a}')")
    return session


@pytest.mark.parametrize(
    "text",
    [
        "insert into t (b) values ('x ')",
        "insert into t (b) values ('y'), ('x '::text)",
        "insert into t (b) select 'x '",
        "update t set b = c",
        "update t set a = array[c]",
        "create table u as select coalesce(c, 'none') from t",
        "alter table t alter c type bpchar",
        "alter table t add d bpchar default 'x '",
        "with recursive r as (select c from t union all select 'x '::bpchar from r where c = 'a') table r",
        "with recursive r as (select b from t union select 'a '::bpchar from r) table r",
    ],
)
async def test_blanks_that_would_be_lost_are_refused_by_name(tmp_path: Path, text: str) -> None:
    session = await with_table(tmp_path)
    with pytest.raises(SqlError, match="char") as raised:
        await say(session, text)
    assert raised.value.sqlstate == "0A000"


async def test_an_index_serves_whatever_blanks_are_asked_for(tmp_path: Path) -> None:
    session = await with_table(tmp_path)
    for test in ("c = 'a '", "b = 'a '", "c::bpchar in ('a ', 'b')", "coalesce(c, 'none') = 'a '"):
        assert len(await say(session, f"select * from t where {test}")) == 1
        assert "SEARCH" in str(await say(session, f"explain select * from t where {test}"))
