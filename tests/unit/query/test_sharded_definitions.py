"""Schema changes on sharded tables whose rows have left the buffer give the same results as on whole tables."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from cli.db.statements import TABLES, TABLES_IN_DETAIL
from mesh.errors import FreecloudError
from query.errors import SqlError
from query.session.ddl import rewrites
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.shards.snapshot import buffer_size
from query.store.entries import SQL, Commit
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say

SETUP = """\
create table p (id int primary key, code int, name text) {p}
create table c (id int primary key, p int, n int) {c}
insert into p select i, i * 10, 'Name ' || i from generate_series(1, 20) i
insert into c select i, i % 20 + 1, nullif(i % 7, 0) from generate_series(1, 40) i"""

SHARDED = "with (shard_key = id)"

SCRIPTS = {
    "columns": """\
alter table c add a int
alter table c add b int not null
alter table c add b text not null default 'x', add s serial, add g int generated always as (id * 2) stored
update c set a = id where id < 5
alter table c drop n, drop b
alter table c add n int
alter table c alter a set not null
alter table c add check (g < 50)
alter table c add constraint small check (g < 50) not valid
alter table c validate constraint small
delete from c where g >= 50
alter table c validate constraint small, alter s set not null
insert into c (id) values (90)
begin; alter table p add x int; update p set x = 1 where id = 3; alter table p drop code; commit
begin; savepoint s; alter table p add y int default 5; rollback to s; alter table p add y text; commit
alter table p rename id to key
select name from p where key = 4""",
    "unique": """\
alter table c add unique (p)
create unique index on c (p, n)
create unique index on c ((id / 2))
create unique index odd on c ((id / 2)) where id % 2 = 1
alter table p add unique (code)
create unique index lowered on p (lower(name))
create index on c (n, (p + 1))
insert into p values (21, 10, 'other')
insert into p values (21, 11, 'NAME 7')
update p set name = 'name 2' where id = 3
insert into p values (21, 11, 'NAME 7') on conflict (lower(name)) do update set code = 1
drop index lowered
insert into p values (22, 12, 'NAME 7')
begin; create unique index on c (id, n); insert into c values (41, 1, 1); commit
begin; insert into c values (43, 1, 1); create unique index on c (p, n); commit
alter table c drop constraint c_pkey
insert into c values (2, 2, 99)
alter table c add primary key (id)
select id from c where n = 3 order by 1""",
    "references": """\
insert into c values (41, 99, 1)
alter table c add foreign key (p) references p
alter table c add constraint k foreign key (p) references p not valid
delete from p where id = 1
insert into c values (42, 98, 1)
alter table c validate constraint k
delete from c where id = 41
alter table c validate constraint k
update p set id = 50 where id = 2
alter table c drop constraint k, add foreign key (p) references p on delete cascade on update cascade
delete from p where id = 1
update p set id = 50 where id = 2
alter table c add q int default 3 references p
alter table c add r int default 77 references p
alter table p add unique (code), add boss int default 30 references p (code)
delete from p where id = 3
begin; create table d (p int); insert into d values (5), (6); alter table d add foreign key (p) references p; commit
delete from p where id = 5
begin; insert into p values (60); insert into d values (60), (7); alter table d add foreign key (p) references p; commit
begin; create table e as select 8 p; alter table e add foreign key (p) references p not valid; commit
begin; insert into e values (9); alter table e validate constraint e_p_fkey; commit
drop table p
drop table d""",
    "emptying": """\
alter table c add foreign key (p) references p
truncate p
begin; truncate c; select count(*) from c; rollback
begin; truncate c; insert into c values (1, 1, 1); commit
delete from p where id = 2
truncate p cascade
insert into p values (1, 1, 'again')
insert into c values (1, 2, 3)
drop table p cascade
create table p as select 1 id
insert into c values (1, 2, 3)""",
}


def drain(store: StandaloneStore) -> None:
    store.drain()
    with closing(store.connect()) as connection:
        assert buffer_size(connection)[0] == 0


async def connect(store: StandaloneStore, role: str = "freecloud") -> SqlSession:
    """Open a session at a node of its own, which shares no locks with the others."""
    return await Sessions(store).begin(role, "freecloud", {})


async def run(session: SqlSession, script: str) -> None:
    for line in script.splitlines():
        await say(session, line)


async def outcome(session: SqlSession, text: str) -> object:
    try:
        return list(await say(session, text))
    except SqlError as error:
        return error.sqlstate, error.what


@pytest.fixture
def store(tmp_path: Path) -> Iterator[StandaloneStore]:
    with closing(StandaloneStore(tmp_path / "sharded")) as made:
        yield made


@pytest.mark.parametrize("sharded", ["p", "c", "pc"])
@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.nightly_except("unique-pc", "references-pc", "emptying-pc")
async def test_schema_changes_give_the_results_of_whole_tables(
    store: StandaloneStore, tmp_path: Path, script: str, sharded: str
) -> None:
    with closing(StandaloneStore(tmp_path / "whole")) as other:
        ours, whole = await connect(store), await connect(other)
        await run(ours, SETUP.format_map({name: SHARDED * (name in sharded) for name in "pc"}))
        await run(whole, SETUP.format(p="", c=""))
        for line in SCRIPTS[script].splitlines():
            drain(store)
            for text in line.split("; "):
                assert await outcome(ours, text) == await outcome(whole, text), line
            for text in ("select * from p order by p::text", "select * from c order by c::text"):
                assert await outcome(ours, text) == await outcome(whole, text), line


async def test_a_rewrite_that_cannot_fit_the_buffer_is_refused_early(
    store: StandaloneStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = await connect(store)
    await run(session, SETUP.format(p=SHARDED, c=""))
    drain(store)
    monkeypatch.setattr(rewrites, "BUFFER_BYTES_MAX", 500)
    for text in ("alter table p add x int not null default 1", "create unique index on p (lower(name))"):
        assert await refusal(session, text) == "54000"
    await run(
        session, "alter table c add x int default 1\nalter table p add x int\nalter table p alter x set default 1"
    )
    await run(session, "update p set x = 1 where id < 9\nupdate p set x = 1 where x is null")
    await run(session, "alter table p alter x set not null")


def before_next_commit(store: StandaloneStore, monkeypatch: pytest.MonkeyPatch, text: str, session: SqlSession) -> None:
    """Run a statement after another session has computed its commit and before the store applies it."""
    propose: Callable[..., object] = store.propose

    async def late(entry: bytes, **options: object) -> object:
        commit = SQL.decode(entry)
        if isinstance(commit, Commit) and (commit.objects or commit.tables):
            monkeypatch.undo()
            await say(session, text)
            store.drain()
        return await propose(entry, **options)  # type: ignore[misc]

    monkeypatch.setattr(store, "propose", late)


RACES = [
    ("alter table p add unique (code)", "insert into p values (21, 10)", "23505"),
    ("create unique index on p (code)", "insert into p values (21, 10)", "23505"),
    ("create unique index on p (lower(name))", "insert into p values (21, 1, 'name 1')", "23505"),
    ("alter table c add foreign key (p) references p", "delete from p where id = 1", "23503"),
    ("alter table c add foreign key (p) references p", "insert into c values (41, 99)", "23503"),
]


@pytest.mark.parametrize("is_write_first", [False, True])
@pytest.mark.parametrize(("definition", "write", "sqlstate"), RACES)
async def test_a_new_key_and_a_row_that_breaks_it_do_not_both_commit_without_locks(
    store: StandaloneStore,
    monkeypatch: pytest.MonkeyPatch,
    definition: str,
    write: str,
    sqlstate: str,
    is_write_first: bool,
) -> None:
    one, other = await connect(store), await connect(store)
    await run(one, SETUP.format(p=SHARDED, c=SHARDED) + "\ncreate table d (p int references p)")
    drain(store)
    first, second = (write, definition) if is_write_first else (definition, write)
    await say(one, "begin")
    await say(one, second)
    before_next_commit(store, monkeypatch, first, other)
    assert await refusal(one, "commit") in ("40001", sqlstate)
    assert await refusal(one, second) == sqlstate


BY_LAND = """shard_by = directory, shard_key = land, shard_map = '{"de": "eu"}'"""

DIRECTORY = f"""\
create table u (id int primary key, land text not null) with ({BY_LAND})
insert into u values (1, 'de'), (2, 'us'), (3, 'de')"""


def set_map(entries: str) -> str:
    return f"alter table u set (shard_map = '{{{entries}}}')"


async def test_a_directory_entry_changes_only_while_its_value_has_no_rows(store: StandaloneStore) -> None:
    session = await connect(store)
    await run(session, DIRECTORY)
    drain(store)
    for text in (set_map('"de": "x"'), set_map('"de": "eu", "us": "na"'), "alter table u reset (shard_map)"):
        assert await refusal(session, text) == "55000"
    await run(session, "begin\ndelete from u where land = 'de'")
    assert await refusal(session, set_map("")) == "55006"
    await run(session, "rollback\nbegin\n" + set_map('"de": "eu", "fr": "eu"'))
    await run(session, "insert into u values (4, 'fr')\ncommit")
    drain(store)
    assert await say(session, "select id from u where land = 'fr'") == [(4,)]

    # The holder still has the deleted rows when their shard goes and comes back.
    await run(session, "\n".join(["delete from u where land <> 'us'", set_map(""), set_map('"de": "eu"')]))
    await say(session, "insert into u values (5, 'de')")
    for _ in range(2):
        assert await say(session, "select id from u order by 1") == [(2,), (5,)]
        drain(store)


@pytest.mark.parametrize("is_write_first", [False, True])
async def test_a_directory_entry_and_a_row_of_its_value_do_not_both_commit_without_locks(
    store: StandaloneStore, monkeypatch: pytest.MonkeyPatch, is_write_first: bool
) -> None:
    one, other = await connect(store), await connect(store)
    await run(one, DIRECTORY)
    drain(store)
    both = ["insert into u values (4, 'fr')", set_map('"de": "eu", "fr": "eu"')]
    first, second = both if is_write_first else reversed(both)
    await run(one, f"begin\n{second}")
    before_next_commit(store, monkeypatch, first, other)
    assert await refusal(one, "commit") == "40001"


async def test_a_table_is_converted_together_with_other_changes(store: StandaloneStore) -> None:
    session = await connect(store)
    await run(session, SETUP.format(p="", c=""))
    with pytest.raises(SqlError) as raised:
        await say(session, "alter table c set (shard_key = p)")
    assert raised.value.hint == "Run ALTER TABLE c ALTER COLUMN p SET NOT NULL first."
    await say(session, "alter table c set (shard_key = p), alter p set not null, add foreign key (p) references p")
    await run(
        session, "begin\nalter table p alter code type text, add k int not null default 7\ndelete from c where p = 1"
    )
    await run(session, "delete from p where id = 1\nalter table p set (shard_key = k), add unique (code)\ncommit")
    await say(session, "create table both_ with (shard_key = id) as select c.id, code from c join p on p.id = c.p")
    drain(store)
    assert await say(session, "select count(*), min(code), min(id) from both_") == [(38, "100", 1)]
    assert await say(session, "select code from p where k = 7 and id = 2") == [("20",)]
    assert await refusal(session, "insert into p values (30, '20')") == "23505"
    assert await refusal(session, "delete from p") == "23503"


async def test_the_default_shards_new_tables_that_have_a_suitable_primary_key(store: StandaloneStore) -> None:
    session = await connect(store)
    await run(session, "create role r login superuser\nalter role r set freecloud.default_sharding = range")
    session = await connect(store, "r")
    await run(
        session,
        """\
create table a (id serial primary key)
create table b (n numeric, t text, primary key (n, t))
create table c (n numeric primary key)
create table d (id int not null)
create temp table temporary (id int primary key)
set freecloud.default_shard_step = 5
create table e (like a including all)
create table f (id int primary key) with (shard_key = id)
set freecloud.default_sharding = directory
set freecloud.default_shard_map = '{"1": "one", "de": "eu"}'
create table g (id int primary key)
set freecloud.default_sharding = off
create table h (id int primary key)""",
    )
    listed = "select concat_ws(' ', table_name, strategy, shard_key, shard_step, shard_map) from freecloud_tables"
    assert [text for (text,) in await say(session, f"{listed} where table_schema = 'public' order by 1")] == [
        "a range id 1000",
        "b hash t",
        "c whole",
        "d whole",
        "e range id 5",
        "f hash id",
        'g directory id {"1": "one"}',
        "h whole",
    ]
    assert ("public", "a", "sharded table") in await say(session, TABLES)
    assert "shard_key=id, shard_step=5" in [row[-1] for row in await say(session, TABLES_IN_DETAIL)]
    for text in ("set freecloud.default_sharding = list", "alter role r set freecloud.default_shard_map = 'de'"):
        with pytest.raises(FreecloudError, match="invalid value"):
            await say(session, text)


async def test_text_columns_of_a_drained_table_can_be_widened(store: StandaloneStore) -> None:
    session = await connect(store)
    await run(session, "create table u (k varchar(2) primary key, a varchar(2) unique) with (shard_key = k)")
    await say(session, "insert into u values ('k', 'a')")
    drain(store)
    await say(session, "alter table u alter k type text, alter a type varchar(5) using a::varchar(5)")
    await say(session, "insert into u values ('long', 'five!')")
    drain(store)
    assert await say(session, "select a from u where k in ('k', 'long') order by 1") == [("a",), ("five!",)]
    assert await refusal(session, "insert into u values ('x', 'a')") == "23505"
    for change in ("a type varchar(4)", "a type text using upper(a)"):
        assert await refusal(session, f"alter table u alter {change}") == "0A000"


async def test_a_new_key_is_not_committed_after_its_table_became_the_first_sharded_one(store: StandaloneStore) -> None:
    definer, writer = await connect(store), await connect(store)
    await run(writer, "create table p (id int primary key, u int)\ninsert into p values (1, 1)")
    await run(definer, "begin\ncreate unique index on p (u)")
    await run(writer, "insert into p values (2, 1)\nalter table p set (shard_key = id)")
    drain(store)
    assert await refusal(definer, "select 1") == "40001"
