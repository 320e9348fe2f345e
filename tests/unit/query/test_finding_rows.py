"""A condition that can fail, and so has its place among the others, keeps none of them from an index."""

from __future__ import annotations

from pathlib import Path

from tests.unit.query.clients import say, sessions_at

TABLES = (
    "create table t (id int primary key, k int, n numeric(9,2), name varchar(9), plain int, v text)",
    *(f"create index on t ({column})" for column in ("k", "n", "name")),
    "create table some_of (k int, plain int, v text)",
    "create index on some_of (k) where plain not between 1 and 3",
)

BY_AN_INDEX = (
    *("id = 1", "1 = id", "id::int8 = 1", "k between 1 and 2", "k is null", "k is not distinct from 1"),
    *("n = 1.5", "name = 'a'", "name in ('a', 'b')", "id = any (array[1, 2])", "id in (select plain from t)"),
    *("(id = 1 or k = 2)", "(id = 1 or (k = 2 and plain = 3))", "k = (select max(plain) from t)"),
    "(id, plain) in (select k, plain from t)",
)

QUERIES = (
    *(f"select 1 from t where v::int > 0 and {condition} and 1 / plain > 0" for condition in BY_AN_INDEX),
    *(f"select v from t where (n, id) > ({n}, plain + 1)" for n in ("1", "1.5")),
    "select 1 from t a where plain + 1 > 0 and exists (select from t where plain = a.plain)",
    "select * from (select k, sum(id) / 2, sum(plain) * 3 from (select * from t) a group by k) q where k = 1",
    "select * from (select id, plain + 1 from t intersect select id, k from t) q where id = 1",
    "delete from t where v::int > 0 and k = 1",
    "select 1 from some_of where v::int > 0 and k = 1 and plain not between 1 and 3",
    "select (select count(*) from t where v::int > 0 and k = a.plain) from t a",
    "select 1 from t a right join t b on a.plain = b.plain",
)


async def test_rows_are_looked_up(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    for text in TABLES:
        await say(session, text)
    plans = {text: str(await say(session, f"explain {text}")) for text in QUERIES}
    assert not {text: plan for text, plan in plans.items() if "SEARCH" not in plan}
