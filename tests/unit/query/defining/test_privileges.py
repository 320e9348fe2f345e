"""Who may do what, on every kind of object."""

from __future__ import annotations

import pytest

from query.catalog.definitions import Role, Sequence, Table, View
from query.catalog.privileges import is_member, may, require
from query.errors import SqlError
from tests.unit.query.defining.definer import Definer


@pytest.fixture
def definer() -> Definer:
    found = Definer()
    found.run("create role ann; create role ben; create role staff; create role away noinherit")
    found.run("grant staff to ben, away; create table t (a int); create view v as select * from t; create sequence s")
    return found


def role(definer: Definer, name: str) -> Role:
    found = definer.catalog.role(name)
    assert found is not None
    return found


def relation(definer: Definer, name: str) -> Table | View | Sequence:
    found = definer.catalog.search(5, ("public",), name)
    assert isinstance(found, Table | View | Sequence)
    return found


@pytest.mark.parametrize(("name", "privilege"), [("t", "r"), ("t", "a"), ("v", "r"), ("s", "U")])
def test_nobody_but_the_owner_may_without_a_grant(definer: Definer, name: str, privilege: str) -> None:
    found = relation(definer, name)
    assert may(definer.catalog, role(definer, "freecloud"), found, privilege)
    with pytest.raises(SqlError, match=f"permission denied for .* {name}") as refused:
        require(definer.catalog, role(definer, "ann"), found, privilege)
    assert refused.value.sqlstate == "42501"


def test_members_may_what_their_group_may_unless_they_do_not_inherit(definer: Definer) -> None:
    definer.run("grant select on t to staff")
    table = definer.table("t")
    assert [may(definer.catalog, role(definer, name), table, "r") for name in ("ann", "ben", "away")] == [0, 1, 0]
    assert is_member(definer.catalog, role(definer, "away"), role(definer, "staff"))


def test_what_everybody_may_is_taken_from_everybody(definer: Definer) -> None:
    database = definer.catalog.database("freecloud")
    assert database is not None
    assert may(definer.catalog, role(definer, "ann"), database, "c")
    definer.run("revoke connect on database freecloud from public; grant connect on database freecloud to ben")
    database = definer.catalog.database("freecloud")
    assert database is not None
    assert not may(definer.catalog, role(definer, "ann"), database, "c")
    assert may(definer.catalog, role(definer, "ben"), database, "c")
    assert may(definer.catalog, role(definer, "ann"), database, "T")


def test_a_grant_is_passed_on_only_with_that_option(definer: Definer) -> None:
    definer.run("grant select on t to ann; grant insert on t to ann with grant option; set role ann")
    definer.run("grant select, insert on t to ben")
    assert [notice.text for notice in definer.notices] == []
    table = definer.table("t")
    assert [may(definer.catalog, role(definer, "ben"), table, letter) for letter in "ra"] == [False, True]


@pytest.mark.parametrize(
    "text",
    [
        "drop table t",
        "alter table t add b int",
        "create index on t (a)",
        "truncate t",
        "create table x (a int)",
        "create view w as select 1",
        "create schema x",
        "create role x",
        "create database x",
        "comment on table t is 'x'",
        "alter sequence s restart",
        "grant select on t to ben",
        "alter role ben createdb",
        "drop role ben",
        "alter schema public rename to x",
        "reassign owned by freecloud to ann",
        "drop owned by freecloud",
    ],
)
def test_somebody_without_rights_defines_nothing(definer: Definer, text: str) -> None:
    definer.run("set role ann")
    with pytest.raises(SqlError) as refused:
        definer.run(text)
    assert refused.value.sqlstate == "42501"
