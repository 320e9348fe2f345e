"""A statement about roles and privileges is either enforced, or refused with a clear error."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from tests.unit.query.clients import refusal, say, sessions_at

BEFORE = """create user ann; create user ben; create role boss superuser; create schema ann authorization ann
create table t (a serial, b text)"""

SCRIPTS = {
    "a view is not handed to who may read more": """set role ann; create view ann.v as select * from t
        reassign owned by ann to boss -> 42501; table ann.v -> 42501""",
    "names": """set role ann; alter role ben rename to x -> 42501; alter role ann rename to x -> 0A000
        alter schema ann rename to boss -> 42501; reset role; alter schema ann rename to pg_temp -> 42939""",
    "createrole makes no superuser": """alter role ann createrole createdb; set role ann
        create role x in role boss -> 42501; alter role boss rename to x -> 42501; alter role ben rename to x
        alter role boss set search_path = ann -> 42501; create database d owner boss -> 42501""",
    "usage": """create schema s; create table s.u (a serial); grant all on s.u, s.u_a_seq to ann
        create view v as select * from s.u; grant all on v to ann; set role ann; table v; insert into v default values
        table s.u -> 42501; delete from s.u -> 42501; truncate s.u -> 42501; copy s.u to stdout -> 42501
        create view ann.w as select * from s.u -> 42501; create table ann.w as select * from s.u -> 42501
        set search_path = s; table u -> 42P01; reset role; grant usage on schema s to ann; set role ann; table u""",
    "usage for a name in a text": """create schema s; create sequence s.q; grant all on s.q to ann
        create view v as select nextval('s.q'); grant all on v to ann; set role ann; table v
        select nextval('s.q') -> 42501; select 's.q'::regclass -> 42501; select nextval('s.' || 'q') -> 42501
        create table ann.x (a int default nextval('s.q')) -> 42501
        set search_path = s; select nextval('q') -> 42P01""",
    "access methods": """create table u () using heap; create table w () using columnar -> 0A000
        alter table u set access method columnar -> 0A000""",
    "temporary": """grant create on database freecloud to public; set role ann; create temp table x (a int)
        reset role; revoke temp on database freecloud from public; set role ann
        create temp table y (a int) -> 42501""",
    "looking": """grant truncate on t to ann; set role ann; explain select * from t -> 42501
        create table ann.x (like t) -> 42501; truncate t restart identity -> 42501; truncate t""",
    "what was passed on": """grant select on t to ann with grant option; set role ann; grant select on t to ben
        reset role; alter table t owner to boss; revoke select on t from ann -> 2BP01
        revoke select on t from ann cascade; set role ben; table t -> 42501""",
    "what others gave": """grant select on t to ann, ben with grant option; set role ann; revoke select on t from ben
        set role ben; table t""",
    "options": """create view v with (security_barrier) as select 1 -> 0A000; create view v as select 1
        alter view v set (security_invoker = true) -> 0A000; alter table v set (check_option = local) -> 0A000
        create database d allow_connections false -> 0A000; create database d connection limit 1 -> 0A000
        create role x admin ann -> 0A000; alter role ann user ben -> 0A000; revoke all on schema ann from ann -> 0A000
        grant select on t to ann granted by ben -> 0A000; alter table t alter b type text collate "de_DE" -> 0A000
        alter role ann set nonsense = 1 -> 42704""",
}
"""Behind an arrow stands how a statement is refused."""


@pytest.mark.parametrize("name", SCRIPTS)
async def test_there_is_no_way_round(tmp_path: Path, name: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    for step in f"{BEFORE};{SCRIPTS[name]}".replace("\n", ";").split(";"):
        text, _, sqlstate = step.strip().partition(" -> ")
        assert await refusal(session, text) == sqlstate, text


async def test_a_session_takes_connect_and_begins_with_what_was_set_for_its_role(tmp_path: Path) -> None:
    (owner,) = await sessions_at(tmp_path, 1)
    await say(owner, "create user ann")
    for setting in ('search_path = "$user", "B c"', "statement_timeout = '9s'", "role = freecloud", "timezone = 'CET'"):
        await say(owner, f"alter role ann set {setting}")
    ann = await owner.state.shared.begin("ann", "freecloud", {"TimeZone": "UTC"})
    shown = [(await say(ann, f"show {name}"))[0][0] for name in ("search_path", "statement_timeout", "timezone")]
    assert shown == ['"$user", "B c"', "9s", "UTC"]
    assert await say(ann, "select current_user") == [("ann",)]
    await say(owner, "revoke connect on database freecloud from public")
    with pytest.raises(SqlError, match="permission denied for database"):
        await owner.state.shared.begin("ann", "freecloud", {})


async def test_a_view_whose_owner_is_gone_reads_nothing(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 2)
    for text in ("create role ann", "create table t (a int)", "set role ann", "create temp view v as table t"):
        await say(one, text)
    await say(one, "reset role")
    await say(other, "drop role ann")
    assert await refusal(one, "table v") == "42501"


@pytest.mark.parametrize("text", ["table t", "delete from t", "truncate t", "select nextval('t_a_seq')"])
async def test_a_snapshot_keeps_no_privilege(tmp_path: Path, text: str) -> None:
    owner, ann = await sessions_at(tmp_path, 1, 1)
    for step in ("create user ann", "create table t (a serial)", "grant all on t, t_a_seq to ann"):
        await say(owner, step)
    for step in ("set role ann", "begin isolation level repeatable read", "table t", "select nextval('t_a_seq')"):
        await say(ann, step)
    await say(owner, "revoke all on t, t_a_seq from ann")
    assert await refusal(ann, text) == "42501"
