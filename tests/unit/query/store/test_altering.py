"""The stored tables are what their definitions say, and keep their rows when those change."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from query.catalog.definitions import (
    Column,
    Database,
    ForeignKey,
    Index,
    IndexPart,
    Key,
    Object,
    Role,
    Schema,
    Sequence,
    Table,
    View,
)
from query.errors import SqlError
from query.store.numerics import key_of
from query.types import BOOL, BPCHAR, BYTEA, DATE, FLOAT8, INT4, INTERVAL, NUMERIC, TEXT, TIMESTAMPTZ, UUID, Value
from tests.unit.query.store.script import Script, table_of, words

PKEY = Key(20001, "people_pkey", (1,), primary=True)
PEOPLE = table_of(20000, "people", ("id", INT4), ("name", TEXT), keys=(PKEY,))
POSTS = table_of(20010, "posts", ("author", INT4), foreign_keys=(ForeignKey(20011, "author", (1,), 20000, (1,)),))
BY_NAME = Index(20020, 2200, "by_name", 20000, (IndexPart(2),), unique=True)


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(PEOPLE)
    script.commit(script.insert(PEOPLE, (1, "ada"), (2, "ada")))
    yield script
    script.reader.close()
    script.store.close()


def refused(script: Script, *made: Object) -> tuple[str, str, str]:
    """What a change of the catalog is told that does not happen."""
    with pytest.raises(SqlError) as error:
        script.put(*made)
    assert script.reader.execute("SELECT count(*) FROM objects WHERE entry > 1").fetchone() == (1,)
    return words(error.value)


def stored(script: Script) -> list[str]:
    """The names of all stored tables and indexes that people have made."""
    rows = script.reader.execute("SELECT name FROM store.sqlite_schema WHERE name GLOB '[tkfi][0-9]*' ORDER BY name")
    return [str(name) for (name,) in rows]


def test_a_new_column_is_null_in_old_rows(script: Script) -> None:
    wider = replace(PEOPLE, columns=(*PEOPLE.columns, Column(3, "boss", INT4)))
    script.put(wider, tables=[replace(script.insert(wider, (3, "grace", 1)), definition=0)])
    assert script.rows(wider) == [(1, "ada", None), (2, "ada", None), (3, "grace", 1)]


def test_a_dropped_column_leaves_the_others_where_they_are(script: Script) -> None:
    narrower = replace(PEOPLE, columns=(PEOPLE.columns[0], replace(PEOPLE.columns[1], dropped=True)))
    script.put(narrower)
    script.put(replace(narrower, columns=(*narrower.columns, Column(3, "name", INT4))))
    script.commit(script.update(narrower, [3], (1, 7)))
    assert [row[0::2] for row in script.rows(narrower)] == [(1, 7), (2, None)]


def test_a_column_of_another_form_gets_its_values_with_the_change(script: Script) -> None:
    script.put(replace(BY_NAME, unique=False))
    longer = replace(PEOPLE, columns=(replace(PEOPLE.columns[0], type=TEXT), PEOPLE.columns[1]))
    values = replace(script.update(longer, [1], (1, "one"), (2, "two")), definition=0)
    script.put(longer, tables=[values])
    assert script.rows(longer) == [("one", "ada"), ("two", "ada")]
    assert stored(script) == ["i20020", "k20001", "t20000"]
    with pytest.raises(SqlError, match="people_pkey"):
        script.commit(script.insert(longer, ("one", "x")))


def test_a_key_cannot_be_made_on_rows_that_are_equal(script: Script) -> None:
    what, detail = 'could not create unique index "%s"', "Key (name)=(ada) is duplicated."
    key = Key(20002, "people_name_key", (2,), primary=False)
    assert refused(script, replace(PEOPLE, keys=(PKEY, key))) == ("23505", what % key.name, detail)
    assert refused(script, BY_NAME) == ("23505", what % BY_NAME.name, detail)
    fixed = replace(script.update(PEOPLE, [2], (2, "grace")), definition=0)
    script.put(replace(PEOPLE, keys=(PKEY, key)), tables=[fixed])
    assert "k20002" in stored(script)


def test_an_index_of_an_expression_is_unique_as_it_says(script: Script) -> None:
    lower = IndexPart(0, "lower(name)", "lower(c2)")
    script.put(replace(BY_NAME, parts=(lower,), where="id > 2", stored_where="c1 > 2"))
    script.commit(script.insert(PEOPLE, (3, "Ada")))
    with pytest.raises(SqlError) as error:
        script.commit(script.insert(PEOPLE, (4, "aDA")))
    what = 'duplicate key value violates unique constraint "by_name"'
    assert words(error.value) == ("23505", what, "Key (lower(name))=(ada) already exists.")


def test_what_sqlite_cannot_index_has_no_index(script: Script) -> None:
    script.put(replace(BY_NAME, unique=False, parts=(IndexPart(0, "soundex(name)"),)))
    assert stored(script) == ["k20001", "t20000"]
    script.drop(BY_NAME.oid)


def test_another_name_writes_nothing_anew(script: Script) -> None:
    script.put(replace(BY_NAME, unique=False))
    places = script.reader.execute("SELECT name, rootpage FROM store.sqlite_schema").fetchall()
    script.put(replace(BY_NAME, unique=False, name="other"), replace(PEOPLE, name="persons"))
    assert script.reader.execute("SELECT name, rootpage FROM store.sqlite_schema").fetchall() == places


def test_a_table_goes_with_its_indexes_and_not_before_what_needs_it(script: Script) -> None:
    index = replace(BY_NAME, unique=False)
    script.put(POSTS, index)
    for some in ((PEOPLE.oid,), (PEOPLE.oid, POSTS.oid), (PEOPLE.oid, index.oid)):
        with pytest.raises(SqlError, match="cannot drop table people because other objects depend on it"):
            script.drop(*some)
    script.drop(PEOPLE.oid, index.oid, made=[replace(POSTS, foreign_keys=())])
    assert stored(script) == ["t20010"]


def test_rows_are_looked_at_when_a_table_gets_a_foreign_key(script: Script) -> None:
    script.put(replace(POSTS, foreign_keys=()))
    script.commit(script.insert(POSTS, (2,), (7,), (None,)))
    with pytest.raises(SqlError, match='table "posts" violates foreign key constraint "author"') as error:
        script.put(POSTS)
    assert error.value.detail == 'Key (author)=(7) is not present in table "people".'
    script.put(POSTS, tables=[replace(script.delete(POSTS, 2), definition=0)])
    assert "f20011" in stored(script)


def test_a_foreign_key_refers_to_a_key(script: Script) -> None:
    (foreign,) = POSTS.foreign_keys
    what = 'there is no unique constraint matching given keys for referenced table "people"'
    assert refused(script, replace(POSTS, foreign_keys=(replace(foreign, target_columns=(2,)),))) == ("42830", what, "")
    script.put(POSTS)
    with pytest.raises(SqlError) as error:
        script.put(replace(PEOPLE, keys=()))
    assert words(error.value) == (
        "2BP01",
        "cannot drop constraint people_pkey on table people because other objects depend on it",
        "constraint author on table posts depends on index people_pkey",
    )


@pytest.mark.parametrize(
    ("made", "told"),
    [
        (Database(20100, "freecloud", 10), ("42P04", 'database "freecloud" already exists')),
        (Role(20100, "freecloud", ""), ("42710", 'role "freecloud" already exists')),
        (Schema(20100, 5, "public", 10), ("42P06", 'schema "public" already exists')),
        (table_of(20100, "people"), ("42P07", 'relation "people" already exists')),
        (table_of(20100, "people_pkey"), ("42P07", 'relation "people_pkey" already exists')),
        (View(20100, 2200, "people", 10, "SELECT 1", ()), ("42P07", 'relation "people" already exists')),
    ],
)
def test_a_name_that_is_taken_is_told_as_postgresql_tells_it(
    script: Script, made: Object, told: tuple[str, str]
) -> None:
    assert refused(script, made)[:2] == told


def test_names_may_change_hands(script: Script) -> None:
    script.put(POSTS)
    script.put(replace(PEOPLE, name="posts"), replace(POSTS, name="people"))
    found = script.reader.execute("SELECT name, oid FROM names WHERE name IN ('people', 'posts')")
    assert sorted(found) == [("people", 20010), ("posts", 20000)]


def test_a_definition_that_was_replaced_meanwhile_is_not_replaced_again(script: Script) -> None:
    late = script.insert(PEOPLE, (3, "grace"))
    script.put(replace(PEOPLE, comment="others have read this"))
    with pytest.raises(SqlError) as error:
        script.commit(late)
    assert error.value.sqlstate == "40001"


def test_a_view_holds_what_it_speaks_of(script: Script) -> None:
    script.put(View(20030, 2200, "names", 10, "SELECT name FROM people", (), needs=(PEOPLE.oid,)))
    with pytest.raises(SqlError, match="other objects depend on it"):
        script.drop(PEOPLE.oid)
    script.drop(20030, PEOPLE.oid)


def test_a_sequence_goes_with_its_table(script: Script) -> None:
    script.put(Sequence(20040, 2200, "people_id_seq", 10, INT4, 1, 1, 1, 100, table=PEOPLE.oid, column=1))
    script.drop(PEOPLE.oid, 20040)
    assert script.reader.execute("SELECT oid FROM sequences").fetchall() == [(0,)]


def test_keys_compare_as_their_types_do(script: Script) -> None:
    """A month is thirty days; 1.50 and 1.5 are the same number."""
    keys = tuple(Key(20200 + number, f"k{number}", (number,), primary=False) for number in (1, 2, 3))
    table = table_of(20199, "odd", ("length", INTERVAL), ("amount", NUMERIC), ("id", UUID), keys=keys)
    script.put(table)
    script.commit(script.insert(table, (bytes(16) + b"a" * 16, key_of("12.50"), bytes(16))))
    for row, detail in (
        ((bytes(16) + b"b" * 16,), None),
        ((None, key_of("12.5")), "Key (amount)=(12.5) already exists."),
        ((None, None, bytes(16)), "Key (id)=(00000000-0000-0000-0000-000000000000) already exists."),
    ):
        with pytest.raises(SqlError) as error:
            script.commit(script.insert(table, row))
        assert detail in (None, error.value.detail)


def test_a_table_may_be_of_this_many_columns(script: Script) -> None:
    """PostgreSQL allows 1,600."""
    wide = Table(20300, 2200, "wide", 10, tuple(Column(number, f"c{number}", INT4) for number in range(1, 1601)))
    script.put(wide)
    script.commit(script.insert(wide, tuple(range(1600))))
    script.commit(script.update(wide, range(1, 1601), (1, *range(1, 1601))))
    assert script.rows(wide) == [tuple(range(1, 1601))]


@pytest.mark.parametrize(
    ("kind", "stored", "text"),
    [
        (BOOL, 1, "t"),
        (BYTEA, b"\x01\xff", "\\x01ff"),
        (DATE, 7305, "2020-01-01"),
        (FLOAT8, 1.5, "1.5"),
        (TIMESTAMPTZ, 631152000000000, "2020-01-01 00:00:00+00"),
        (BPCHAR, "ab", "ab  "),
    ],
)
def test_a_key_is_shown_as_postgresql_prints_it(script: Script, kind: int, stored: Value, text: str) -> None:
    key = Key(20101, "odd_pkey", (1,), primary=True)
    table = replace(table_of(20100, "odd"), columns=(Column(1, "a", kind, 8 if kind == BPCHAR else -1),), keys=(key,))
    script.put(table)
    script.commit(script.insert(table, (stored,)))
    with pytest.raises(SqlError) as error:
        script.commit(script.insert(table, (stored,)))
    assert error.value.detail == f"Key (a)=({text}) already exists."
