"""An error shows values only to who may read them."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from tests.unit.query.clients import ask, say, sessions_at

TABLES = """create user ann; create schema ann authorization ann
create table s (i int primary key, x text, n int check (n > 0), unique (x, n) deferrable)
insert into s values (1, 'secret', 1), (2, 'secret', 2); create view v as select i, n from s
create table p (x text primary key); create table c (x text references p deferrable)
insert into p values ('secret'); insert into c values ('secret')"""

SOME = "grant select (i), update on s to ann"
LATE = "begin; set constraints all deferred"
NAMESAKE = "create table ann.s (i int primary key)"


@pytest.mark.parametrize(
    ("grant", "script", "is_shown"),
    [
        (SOME, "update s set i = null", False),
        (SOME, "update s set n = 0 where i = 1", False),
        (SOME, "update s set n = 2 where i = 1", False),
        (SOME, f"{LATE}; update s set n = 1; commit", False),
        (SOME, f"{LATE}; update s set n = 1; set constraints all immediate", False),
        (SOME, "update s set i = 1", True),
        ("grant all on v to ann", f"{NAMESAKE}; update v set i = null", False),
        ("grant delete on p to ann", "delete from p", False),
        ("grant delete on p to ann", f"{LATE}; delete from p; commit", False),
        ("grant all on p to ann", "delete from p", True),
        ("grant all on p to ann", f"{NAMESAKE}; insert into ann.s values (1), (1)", True),
    ],
)
async def test_values_are_for_who_may_read_them(tmp_path: Path, grant: str, script: str, is_shown: bool) -> None:
    (owner,) = await sessions_at(tmp_path, 1)
    for text in (*TABLES.replace("\n", "; ").split("; "), grant):
        await say(owner, text)
    ann = await owner.state.shared.begin("ann", "freecloud", {})
    *before, last = script.split("; ")
    for text in before:
        await say(ann, text)
    prepared = await ann.prepare(last, ())
    with pytest.raises(SqlError) as refused:
        await ask(ann, prepared)
    error = refused.value
    assert (error.sqlstate[:2], bool(error.detail), bool(error.why)) == ("23", is_shown, is_shown)
