"""A transaction is applied as one, or not at all: if its rows are those that were read, and no rule is broken."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from mesh.errors import ProtocolError
from query.catalog.definitions import ForeignKey, Key, Table
from query.errors import SqlError
from query.store.entries import REFUSED, SQL, Commit, TableChanges, TableRead, Together
from query.types import INT4, TEXT
from tests.unit.query.store.script import Script, packed, table_of, words

PEOPLE = table_of(
    20000,
    "people",
    ("id", INT4),
    ("email", TEXT),
    ("boss", INT4),
    keys=(Key(20001, "people_pkey", (1,), primary=True), Key(20002, "people_email_key", (2,), primary=False)),
    foreign_keys=(ForeignKey(20003, "people_boss_fkey", (3,), 20000, (1,)),),
)
POSTS = table_of(
    20010,
    "posts",
    ("author", INT4),
    ("email", TEXT),
    ("text", TEXT),
    foreign_keys=(ForeignKey(20011, "posts_author_fkey", (1,), 20000, (1,)),),
)
ALONE = table_of(
    20020,
    "alone",
    ("id", INT4),
    ("email", TEXT),
    ("boss", INT4),
    keys=(Key(20021, "alone_pkey", (1,), primary=True), Key(20022, "alone_email_key", (2,), primary=False)),
)
TAKEN, LOST = 'duplicate key value violates unique constraint "%s"', 'violates foreign key constraint "%s"'


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(PEOPLE, POSTS, ALONE)
    for table in (PEOPLE, ALONE):
        script.commit(script.insert(table, (1, "ada", None), (2, "grace", 1), (3, "barbara", 1)))
    script.commit(script.insert(POSTS, (2, "grace", "hello")))
    yield script
    script.reader.close()
    script.store.close()


def refused(script: Script, *tables: TableChanges) -> tuple[str, str, str]:
    """What a transaction is told that is refused, and changes nothing."""
    before = [script.rows(PEOPLE), script.rows(POSTS)]
    with pytest.raises(SqlError) as error:
        script.commit(*tables)
    assert [script.rows(PEOPLE), script.rows(POSTS)] == before
    return words(error.value)


def test_a_row_that_has_changed_since_it_was_read_is_not_changed_again(script: Script) -> None:
    late = script.update(PEOPLE, [2], (1, "countess"))
    gone = script.delete(PEOPLE, 1)
    script.commit(script.update(PEOPLE, [2], (1, "lovelace")))
    insert = script.insert(POSTS, (1, "x", "a post that must not stay"))
    for changes in (late, gone):
        assert refused(script, insert, changes)[:2] == ("40001", "could not serialize access due to concurrent update")


def test_rows_may_pass_their_keys_on_to_each_other(script: Script) -> None:
    script.commit(script.update(PEOPLE, [1, 2], (1, 2, "grace"), (2, 3, "barbara"), (3, 1, "ada")))
    assert script.rows(PEOPLE) == [(2, "grace", None), (3, "barbara", 1), (1, "ada", 1)]


def test_a_deleted_rows_key_is_free_for_a_new_one(script: Script) -> None:
    changes = replace(script.insert(PEOPLE, (3, "barbara", None)), deleted=script.delete(PEOPLE, 3).deleted)
    script.commit(changes)
    assert script.rows(PEOPLE)[2] == (3, "barbara", None)


def test_a_key_that_another_row_has_is_told_by_its_oldest_constraint(script: Script) -> None:
    pkey = ("23505", TAKEN % "people_pkey", "Key (id)=(1) already exists.")
    email = ("23505", TAKEN % "people_email_key", "Key (email)=(ada) already exists.")
    assert refused(script, script.insert(PEOPLE, (5, "new"), (1, "ada"))) == pkey
    assert refused(script, script.insert(PEOPLE, (5, "ada"))) == email
    assert refused(script, script.update(PEOPLE, [2], (2, "ada"))) == email
    assert refused(script, script.update(PEOPLE, [1, 2], (2, 7, "barbara"), (3, 1, "grace"))) == pkey


def test_of_a_long_value_so_much_is_told_as_a_result_may_have(script: Script) -> None:
    long = "ö" * 100_000
    script.commit(script.insert(PEOPLE, (5, long)))
    state, what, detail = refused(script, script.insert(PEOPLE, (6, long)))
    assert (state, what) == ("23505", TAKEN % "people_email_key")
    assert detail.startswith("Key (email)=(öööö")


def test_what_has_no_value_is_equal_to_nothing(script: Script) -> None:
    script.commit(script.insert(PEOPLE, (7, None), (8, None)))
    assert len(script.rows(PEOPLE)) == 5


def test_a_row_refers_to_one_that_is_there_in_the_end(script: Script) -> None:
    what = f'insert or update on table "posts" {LOST % "posts_author_fkey"}'
    lost = ("23503", what, 'Key (author)=(9) is not present in table "people".')
    assert refused(script, script.insert(POSTS, (1, "", ""), (9, "", ""))) == lost
    assert refused(script, script.update(POSTS, [1], (1, 9))) == lost
    script.commit(script.insert(POSTS, (9, "", "")), script.insert(PEOPLE, (9, "new", 9)))
    assert len(script.rows(POSTS)) == 2


def test_a_row_that_others_refer_to_stays(script: Script) -> None:
    what = f'update or delete on table "people" {LOST % "posts_author_fkey"} on table "posts"'
    lost = ("23503", what, 'Key (id)=(2) is still referenced from table "posts".')
    assert refused(script, script.delete(PEOPLE, 2)) == lost
    assert refused(script, script.update(PEOPLE, [1, 2], (2, 7, "grace"))) == lost
    script.commit(script.update(PEOPLE, [2], (2, "hopper")))
    script.commit(script.delete(PEOPLE, 2), script.delete(POSTS, 1))
    assert script.rows(POSTS) == []


def test_a_key_that_comes_back_is_missed_by_nobody(script: Script) -> None:
    script.commit(replace(script.delete(PEOPLE, 2), inserted=packed([[2, "another"]]), columns=(1, 2)))
    assert script.rows(PEOPLE)[-1] == (2, "another", None)


def test_rows_that_came_after_a_cascade_was_planned_have_it_planned_again(tmp_path: Path) -> None:
    script = Script(tmp_path)
    (foreign,) = POSTS.foreign_keys
    script.put(PEOPLE, replace(POSTS, foreign_keys=(replace(foreign, on_delete="c"),)))
    script.commit(script.insert(PEOPLE, (1, "ada")))
    cascade = script.delete(PEOPLE, 1)
    script.commit(script.insert(POSTS, (1, "", "")))
    assert refused(script, cascade)[0] == "40001"
    assert refused(script, script.update(PEOPLE, [1], (1, 2)))[0] == "23503", "an update does not cascade there"


def test_a_foreign_key_of_two_columns_may_want_both_or_none(tmp_path: Path) -> None:
    script = Script(tmp_path)
    pairs = table_of(20000, "pairs", ("a", INT4), ("b", INT4), keys=(Key(20001, "k", (1, 2), primary=True),))
    simple = ForeignKey(20011, "f", (1, 2), 20000, (1, 2))
    loose = table_of(20010, "loose", ("x", INT4), ("y", INT4), foreign_keys=(simple,))
    strict = table_of(20020, "strict", ("x", INT4), ("y", INT4), foreign_keys=(replace(simple, oid=20021, match="f"),))
    script.put(pairs, loose, strict)
    script.commit(script.insert(pairs, (1, 2)))
    script.commit(script.insert(loose, (1, 2), (1, None), (None, None)), script.insert(strict, (1, 2), (None, None)))
    half = script.insert(strict, (1, None)), script.insert(strict, (1,)), script.update(strict, [2], (1, None))
    for change in half:
        with pytest.raises(SqlError) as error:
            script.commit(change)
        assert error.value.detail == "MATCH FULL does not allow mixing of null and nonnull key values."
    with pytest.raises(SqlError) as error:
        script.commit(script.update(strict, [2], (1, 7)))
    assert error.value.detail == 'Key (x, y)=(1, 7) is not present in table "pairs".'


def test_truncate_takes_all_rows_unless_others_refer_to_them(script: Script) -> None:
    everybody = TableChanges(PEOPLE.oid, script.entry_of(PEOPLE.oid), (1,), packed([[7]]), emptied=True)
    assert refused(script, everybody)[0] == "23503"
    script.commit(everybody, TableChanges(POSTS.oid, script.entry_of(POSTS.oid), (), emptied=True))
    assert (script.rows(PEOPLE), script.rows(POSTS)) == ([(7, None, None)], [])


def test_a_table_that_was_read_must_not_have_changed(script: Script) -> None:
    def last(table: Table) -> TableRead:
        ((entry,),) = script.reader.execute("SELECT entry FROM changed WHERE oid = ?", (table.oid,))
        return TableRead(table.oid, entry)

    read = last(PEOPLE)
    script.commit(script.insert(POSTS, (1, "", "")), reads=[read])
    script.commit(script.insert(PEOPLE, (7, "new")))
    with pytest.raises(SqlError) as error:
        script.commit(script.insert(POSTS, (1, "", "")), reads=[read])
    assert error.value.sqlstate == "40001"
    script.commit(script.insert(POSTS, (1, "", "")), reads=[last(PEOPLE)])


@pytest.mark.parametrize(
    "spoil",
    [
        lambda changes: replace(changes, inserted=b"\xc1"),
        lambda changes: replace(changes, inserted=packed([[1, "x", 3, 4]])),
        lambda changes: replace(changes, inserted=packed([["no number", "x", None]])),
        lambda changes: replace(changes, inserted=packed([[2**64 - 1, "x", None]])),
        lambda changes: replace(changes, columns=(1, 2, 9)),
        lambda changes: replace(changes, inserted=b"", updated=packed([[1]])),
        lambda changes: replace(changes, inserted=b"\x91\x07"),
    ],
)
def test_an_entry_that_makes_no_sense_ends_no_node(
    script: Script, spoil: Callable[[TableChanges], TableChanges]
) -> None:
    good = script.insert(POSTS, (1, "", ""))
    script.store.part._tables._on_malformed = lambda error: None
    spoiled = spoil(script.insert(PEOPLE, (7, "x", None)))
    assert refused(script, good, spoiled)[:2] == ("XX000", "invalid change to the SQL tables")


@pytest.mark.parametrize("table", [PEOPLE, ALONE], ids=["referred to", "alone"])
def test_of_entries_that_came_together_each_is_refused_for_itself(script: Script, table: Table) -> None:
    """The second is late because of the first; the fourth comes after the third was taken back."""
    changes = (
        (script.update(table, [2], (1, "lovelace")),),
        (script.update(table, [2], (1, "countess")),),
        (script.update(table, [2], (3, "liskov")), script.insert(table, (5, "new"), (1, "twice"))),
        (script.insert(table, (5, "new")),),
    )
    entries = tuple(SQL.encode(Commit((), each)) for each in changes)
    assert script.store.apply(SQL.encode(Together(entries))) == f"\n{REFUSED}\n{REFUSED}\n"
    assert [email for _, email, _ in script.rows(table)] == ["lovelace", "grace", "barbara", "new"]


@pytest.mark.parametrize("table", [PEOPLE, ALONE], ids=["referred to", "alone"])
def test_entries_that_came_together_are_all_applied_if_nothing_is_wrong(script: Script, table: Table) -> None:
    changes = (
        (script.update(table, [2], (1, "lovelace"), (2, "hopper")),),
        (script.delete(table, 3), script.insert(table, (3, "liskov"), (4, "barbara"))),
        (script.update(POSTS, [3], (1, "bye")),),
    )
    entries = tuple(SQL.encode(Commit((), each)) for each in changes)
    assert script.store.apply(SQL.encode(Together(entries))) == "\n\n"
    assert [email for _, email, _ in script.rows(table)] == ["lovelace", "hopper", "liskov", "barbara"]
    assert script.rows(POSTS) == [(2, "grace", "bye")]


def test_entries_within_entries_make_no_sense_and_change_nothing(script: Script) -> None:
    inner = SQL.encode(Together((SQL.encode(Commit((), (script.insert(PEOPLE, (5, "new")),))),)))
    with pytest.raises(ProtocolError):
        script.store.apply(SQL.encode(Together((inner,))))
    assert len(script.rows(PEOPLE)) == 3
