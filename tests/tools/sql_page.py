"""What the SQL database can do, found out by asking it: for docs/reference/sql-compatibility.md."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path

import trio

from query.errors import SqlError
from query.functions import all as functions
from query.resolution.tables import table
from query.resolution.types import all_types
from query.session.sessions import Sessions
from query.values.codecs import codec_of
from tests.standalone_store import StandaloneStore

REFUSED = "0A000"

STATEMENTS = """\
CREATE SCHEMA | create schema s
CREATE SEQUENCE | create sequence q
CREATE TABLE | create table t (id int primary key, word text)
CREATE TABLE AS | create table u as select 1 as id
CREATE TEMPORARY TABLE | create temporary table mine (id int)
CREATE VIEW | create view v as select * from t
CREATE INDEX | create index i on t (word)
CREATE ROLE | create role r
CREATE DATABASE | create database d
CREATE MATERIALIZED VIEW | create materialized view m as select * from t
CREATE FUNCTION | create function f() returns trigger language plpgsql as 'begin return new; end'
CREATE PROCEDURE | create procedure p() language sql as 'select 1'
CREATE TRIGGER | create trigger g before insert on t for each row execute function f()
CREATE TYPE | create type e as enum ('a')
CREATE DOMAIN | create domain o as int
CREATE RULE | create rule l as on insert to t do nothing
CREATE POLICY | create policy y on t
CREATE EXTENSION | create extension pgcrypto
CREATE AGGREGATE | create aggregate a (int) (sfunc = int4pl, stype = int)
CREATE STATISTICS | create statistics c on id, word from t
CREATE PUBLICATION | create publication b
CREATE FOREIGN TABLE | create foreign table w (id int) server x
CREATE TABLE … PARTITION BY | create table z (id int) partition by range (id)
CREATE TABLE … INHERITS | create table h () inherits (t)
ALTER TABLE | alter table t add column more int
ALTER INDEX | alter index i rename to j
ALTER SEQUENCE | alter sequence q restart
ALTER VIEW | alter view v rename to vv
ALTER SCHEMA | alter schema s rename to ss
ALTER ROLE | alter role r login
ALTER DATABASE | alter database d rename to dd
ALTER DEFAULT PRIVILEGES | alter default privileges grant select on tables to r
ALTER SYSTEM | alter system set work_mem = 1
COMMENT | comment on table t is 'words'
GRANT | grant select on t to r
REVOKE | revoke select on t from r
REASSIGN OWNED | reassign owned by r to freecloud
INSERT | insert into t values (1, 'a')
INSERT … ON CONFLICT | insert into t values (1, 'a') on conflict (id) do update set word = excluded.word
UPDATE | update t set word = 'b' returning id
DELETE | delete from t where id = 2
MERGE | merge into t using u on t.id = u.id when matched then delete
SELECT | select 1
SELECT … FOR UPDATE | select * from t for update
VALUES | values (1)
WITH | with a as (select 1) select * from a
WITH RECURSIVE | with recursive a(n) as (select 1 union all select n + 1 from a where n < 3) select * from a
TRUNCATE | truncate u
COPY | copy t to stdout
EXPLAIN | explain select 1
ANALYZE | analyze
VACUUM | vacuum
REINDEX | reindex table t
CLUSTER | cluster
CHECKPOINT | checkpoint
SET | set work_mem = '4MB'
RESET | reset work_mem
SHOW | show work_mem
DISCARD | discard plans
PREPARE | prepare one as select 1
EXECUTE | execute one
DEALLOCATE | deallocate one
LISTEN | listen a
NOTIFY | notify a
UNLISTEN | unlisten a
BEGIN | begin
SET TRANSACTION | set transaction isolation level repeatable read
SET CONSTRAINTS | set constraints all deferred
SAVEPOINT | savepoint a
ROLLBACK TO SAVEPOINT | rollback to a
RELEASE SAVEPOINT | release a
DECLARE | declare c cursor for select 1
FETCH | fetch c
MOVE | move c
CLOSE | close c
LOCK | lock table t
COMMIT | commit
PREPARE TRANSACTION | prepare transaction 'a'
DO | do 'begin end'
CALL | call p()
LOAD | load 'a'
SECURITY LABEL | security label on table t is 'a'
DROP | drop view vv"""
"""PostgreSQL's commands, each with an example; together they are one conversation."""

BY_NAME = {"array_append", "array_cat", "array_prepend", "starts_with"}
"""Of the functions that operators call those that people call, too."""

INTERNAL = re.compile(
    r"\w*(cmp|cmp_\w+|larger|smaller|send|inc|statefunc|_pl|_pl_\w+|anycat|anytextcat|textlen|nlike|regexeq|regexne|_escape|oid)"
    r"|bpchar\w+|numeric_\w+|timestamptz_\w+|d(exp|log1|log10|round|trunc)|notlike|like|information_schema.*"
)
"""Functions of `pg_proc` that are called by operators, aggregates and indexes."""


def abilities() -> str:
    """Types, statements and functions, as a page has them."""
    does, refuses = trio.run(_statements)
    types = sorted(name for name, type_ in all_types().by_name.items() if type_.kind == "b" and _has_type(type_.oid))
    known = listed_functions()
    system = [name for name in known if name.startswith(("pg_", "has_"))]
    parts = {
        "Types": [name for name in types if name[0] != "_"],
        "Statements": does,
        "Unsupported statements (0A000)": refuses,
        "Functions and aggregates": [name for name in known if name not in system],
        "System information functions": system,
    }
    return "\n\n".join(f"**{title}.** {', '.join(f'`{each}`' for each in found)}." for title, found in parts.items())


async def _statements() -> tuple[list[str], list[str]]:
    does, refuses = [], []
    with tempfile.TemporaryDirectory() as folder:
        session = await Sessions(StandaloneStore(Path(folder))).begin("freecloud", "freecloud", {})
        for name, text in (line.split(" | ", 1) for line in STATEMENTS.splitlines()):
            try:
                execution = await session.execute(await session.prepare(text, ()), ())
                if execution.columns:
                    await execution.fetch(10)
                await session.finish()
            except SqlError as error:
                session.fail()
                if error.sqlstate != REFUSED:
                    raise
                refuses.append(name)
            else:
                does.append(name)
        await session.close()
    return does, refuses


def _has_type(oid: int) -> bool:
    try:
        codec_of(oid)
    except SqlError:
        return False
    return True


def listed_functions() -> list[str]:
    implemented = {name for line in functions.index().splitlines() for name in line.partition("\t")[2].split(" ")}
    called = {operator[4] for operator in table("operators").all()}
    found = set()
    for name, _, _, _, _, _, function, *_ in table("functions").all():
        is_operators = name == function and function in called and name not in BY_NAME
        if function in implemented and not is_operators and name not in all_types().by_name:
            found.add(name)
    return sorted(name for name in found if not INTERNAL.fullmatch(name))
