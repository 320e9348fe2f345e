"""Commits on sharded tables are certified on the buffer, with the images that they bring."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from mesh.errors import ProtocolError
from query.catalog.definitions import DIRECTORY, Column, DirectoryEntry, ForeignKey, Index, IndexPart, Key, ShardedTable
from query.errors import SqlError
from query.shards import snapshot
from query.shards.keys import key_bytes, named_shard, shard_function
from query.shards.messages import ROW_BYTES_MAX
from query.shards.snapshot import MORE_TO_TRIM, buffer_size, converted_bytes, has_shards, read_map, read_table
from query.shards.transitions import Advance
from query.store.entries import (
    REFUSED,
    SQL,
    Commit,
    RowsSeen,
    SharingCommit,
    StageImages,
    TableChanges,
    TableRead,
    Together,
)
from query.store.refusals import is_buffer_full
from query.store.sharded import trimming
from query.types import INT4, TEXT
from tests.unit.query.store.script import packed, table_of
from tests.unit.query.store.sharded_script import ShardedScript, sharded

USERS = sharded(table_of(20000, "users", ("id", INT4), ("name", TEXT), keys=(Key(20001, "pk", (1,), primary=True),)))
POSTS_KEY = ForeignKey(20011, "posts_author_fkey", (2,), USERS.oid, (1,))
POSTS = sharded(table_of(20010, "posts", ("id", INT4), ("author", INT4)))
WHOLE = table_of(20020, "whole", ("id", INT4), ("name", TEXT))
NAMES = Index(20030, 2200, "names", USERS.oid, (IndexPart(2),), unique=True)
FIRST = [(1, "ann"), (2, "bob"), (3, "cy")]
shard_of = shard_function(USERS)


@pytest.fixture
def script(tmp_path: Path) -> Iterator[ShardedScript]:
    """A store whose three users have left the buffer."""
    script = ShardedScript(tmp_path)
    script.write(made=[USERS, POSTS])
    script.write(script.insert(USERS, *FIRST))
    script.drain()
    yield script
    script.store.close()


@contextmanager
def refused(sqlstate: str, detail: str = "") -> Iterator[None]:
    with pytest.raises(SqlError) as caught:
        yield
    assert caught.value.sqlstate == sqlstate
    assert detail in caught.value.detail


def truncation(script: ShardedScript, table: ShardedTable) -> TableChanges:
    return TableChanges(table.oid, script.entry_of(table.oid), (), emptied=True)


def test_draining_empties_the_buffer_and_ids_are_not_reused(script: ShardedScript) -> None:
    assert (script.rows(USERS), script.marks(USERS), buffer_size(script.reader)) == ([], [], (0, 0))
    assert read_table(script.reader, USERS.oid).is_trimmed
    assert not read_table(script.reader, POSTS.oid).is_trimmed
    script.write(script.insert(USERS, (4, "di")))
    assert script.marks(USERS) == [(4, shard_of(4), 1)]
    assert script.whole(USERS) == [*FIRST, (4, "di")]


def test_a_row_whose_key_changes_is_marked_in_both_shards(script: ShardedScript) -> None:
    script.write(script.update(USERS, [1], (1, 9)), script.delete(USERS, 2), images=script.images(USERS, 1, 2, 3))
    assert script.marks(USERS) == [(1, shard_of(1), 0), (1, shard_of(9), 1), (2, shard_of(2), 0), (3, shard_of(3), 1)]
    script.drain()
    assert script.whole(USERS) == [(9, "ann"), (3, "cy")]


def test_rows_can_swap_their_keys(script: ShardedScript) -> None:
    script.write(script.update(USERS, [1], (1, 2), (2, 1)), images=script.images(USERS, 1, 2))
    assert sorted(script.marks(USERS)) == sorted(
        [(1, shard_of(1), 0), (1, shard_of(2), 1), (2, shard_of(2), 0), (2, shard_of(1), 1)]
    )
    assert script.whole(USERS) == [(2, "ann"), (1, "bob"), (3, "cy")]


@pytest.mark.parametrize("first", ["update", "move", "delete", "truncate"])
def test_an_outdated_image_is_ignored(script: ShardedScript, first: str) -> None:
    images = script.images(USERS, 1)
    late = script.entry(script.update(USERS, [2], (1, "late")), images=images)
    changes = {
        "update": script.update(USERS, [2], (1, "early")),
        "move": script.update(USERS, [1], (1, 9)),
        "delete": script.delete(USERS, 1),
        "truncate": truncation(script, USERS),
    }
    script.write(changes[first], images=images)
    before = script.whole(USERS), script.marks(USERS), buffer_size(script.reader)
    with refused("40001", "A row was updated or deleted"):
        script.store.apply(late)
    assert (script.whole(USERS), script.marks(USERS), buffer_size(script.reader)) == before


def test_a_transaction_that_began_below_the_horizon_is_refused(script: ShardedScript) -> None:
    late = script.entry(script.insert(USERS, (4, "late")))
    script.write(script.insert(USERS, (4, "early")))
    with refused("23505"):
        script.store.apply(late)
    script.drain()
    with refused("40001", "too long ago"):
        script.store.apply(late)


def test_a_shared_row_is_checked_against_its_image(script: ShardedScript) -> None:
    seen = (RowsSeen(USERS.oid, script.entry_of(USERS.oid), (0,), packed([[1, script.stamp(USERS, 1)]])),)
    sharing = script.entry(seen=seen, images=script.images(USERS, 1))
    script.store.apply(sharing)
    with refused("40001", "was sharded"):
        script.store.apply(SQL.encode(SharingCommit((), (), seen=seen)))
    script.write(script.delete(USERS, 1))
    with refused("40001", "A row was updated or deleted"):
        script.store.apply(sharing)


def test_other_commits_are_refused_on_sharded_tables_and_their_neighbours(script: ShardedScript) -> None:
    child = replace(WHOLE, foreign_keys=(replace(POSTS_KEY, columns=(1,)),))
    parent = table_of(20040, "parent", ("id", INT4), keys=(Key(20041, "parent_pk", (1,), primary=True),))
    script.write(made=[child, parent, replace(POSTS, foreign_keys=(replace(POSTS_KEY, oid=20012, target=parent.oid),))])
    for table in (USERS, child, parent):
        commit = SQL.encode(Commit((), (script.insert(table, (7,)),)))
        with refused("40001", "was sharded"):
            script.store.apply(commit)
        assert script.store.apply(SQL.encode(Together((commit, commit)))) == f"{REFUSED}\n{REFUSED}"
    with refused("40001", "was sharded"):
        script.put(sharded(parent))


def test_each_commit_of_one_entry_is_certified_alone(script: ShardedScript) -> None:
    images = script.images(USERS, 1)
    one, other = (script.entry(script.update(USERS, [2], (1, name)), images=images) for name in ("one", "other"))
    broken = script.entry(script.insert(USERS, (5, "x"), (5, "y")), images=script.images(USERS, 2))
    last = script.entry(script.insert(USERS, (6, "z")))
    assert script.store.apply(SQL.encode(Together((one, other, broken, last)))) == f"\n{REFUSED}\n{REFUSED}\n"
    assert script.marks(USERS) == [(1, shard_of(1), 1), (4, shard_of(6), 1)]
    assert buffer_size(script.reader) == script.reader.execute("SELECT count(*), sum(bytes) FROM shard_marks").get


def test_staged_images_are_placed_before_staged_rows(script: ShardedScript) -> None:
    name = bytes(16)
    script.stage(name, 0, script.update(USERS, [1], (1, 2)))
    script.store.apply(SQL.encode(StageImages(name, 1, script.images(USERS, 1))))
    script.write(script.update(USERS, [1], (2, 1)), staged=name, images=script.images(USERS, 2))
    assert script.whole(USERS) == [(2, "ann"), (1, "bob"), (3, "cy")]
    assert script.reader.execute("SELECT count(*) FROM staged").get == 0


def test_invalid_images_change_nothing(script: ShardedScript) -> None:
    (good,) = script.images(USERS, 1)
    with refused("40001", "definition"):
        script.write(images=(replace(good, definition=good.definition + 1),))
    with refused("40001", "definition"):
        script.write(images=(replace(good, definition=0),))
    for rows in ([[4, 1, 4, "unborn"]], [[1, 10**6, 1, "future"]], [[1, 1, 1]]):
        with pytest.raises(ProtocolError):
            script.write(images=(replace(good, rows=packed(rows)),))
    with pytest.raises(ProtocolError):
        script.write(images=(replace(good, columns=(1,), rows=packed([[1, 1, 1]])),))
    assert script.marks(USERS) == []


def test_foreign_keys_hold_between_concurrent_transactions(script: ShardedScript) -> None:
    posts = replace(POSTS, foreign_keys=(POSTS_KEY,))
    script.write(made=[posts])
    for user in (1, 2):
        images = script.images(USERS, user)
        entries = [
            script.entry(script.insert(posts, (user, user)), images=images),
            script.entry(script.delete(USERS, user), images=images),
        ]
        script.store.apply(entries.pop(user - 1))
        with refused("23503"):
            script.store.apply(entries.pop())
    script.drain()
    script.write(script.update(posts, [1, 2], (1, 5, 1)), images=script.images(posts, 1))  # the reference stays
    assert script.whole(posts) == [(5, 1)]


def test_a_new_constraint_needs_rows_that_have_not_changed_since_they_were_verified(script: ShardedScript) -> None:
    since = script.index
    script.write(script.insert(POSTS, (1, 1)), script.insert(USERS, (4, "ann")))
    reads = tuple(TableRead(table.oid, script.index) for table in (USERS, POSTS))
    key = replace(USERS, keys=(*USERS.keys, Key(20002, "name_key", (2,), primary=False)))
    foreign = replace(POSTS, foreign_keys=(POSTS_KEY,))
    for made in (NAMES, key, foreign):
        with refused("40001", "A table was modified"):
            script.write(made=[made], since=since)
    script.write(made=[foreign], since=since, reads=reads)  # its parent is on the holders only


def test_a_transaction_that_began_before_a_constraint_is_refused(script: ShardedScript) -> None:
    script.write(script.insert(POSTS, (1, 1)))
    script.drain()
    duplicate = script.entry(script.insert(USERS, (4, "ann")))
    script.write(made=[NAMES])
    with refused("40001", "A constraint was added"):
        script.store.apply(duplicate)
    orphaning = script.entry(script.delete(USERS, 1), images=script.images(USERS, 1))
    script.write(made=[replace(POSTS, foreign_keys=(POSTS_KEY,))])
    with refused("40001", "A constraint was added"):
        script.store.apply(orphaning)


def test_truncate_and_drop_leave_no_marks(script: ShardedScript) -> None:
    script.write(script.insert(USERS, (4, "di")), script.insert(POSTS, (1, 1)))
    script.write(replace(script.insert(USERS, (1, "new")), emptied=True))
    state = read_table(script.reader, USERS.oid)
    assert (state.first_id, state.is_trimmed, state.truncated) == (5, False, script.index)
    assert (script.whole(USERS), script.marks(USERS)) == ([(1, "new")], [(5, shard_of(1), 1)])
    script.write(gone=[USERS.oid, POSTS.oid])
    assert (buffer_size(script.reader), snapshot.last_removal(script.reader)) == ((0, 0), script.index)
    assert script.reader.execute("SELECT count(*) FROM shard_tables").get == 0


def test_a_column_is_added_and_filled_in_one_commit(script: ShardedScript) -> None:
    wider = replace(USERS, columns=(*USERS.columns, Column(3, "age", INT4)))
    (images,) = script.images(wider, 1)
    changes = replace(script.update(USERS, [3], (1, 40)), definition=0)
    script.write(changes, made=[wider], images=(replace(images, definition=0),))
    assert script.whole(wider) == [(1, "ann", 40), (2, "bob", None), (3, "cy", None)]


def test_changes_that_holders_cannot_follow_are_refused(script: ShardedScript) -> None:
    retyped = replace(USERS, columns=(USERS.columns[0], Column(2, "name", INT4)))
    for made in (retyped, replace(USERS, shard_key=2), table_of(USERS.oid, "users", ("id", INT4), ("name", TEXT))):
        with refused("0A000"):
            script.write(made=[made])


def test_limits(script: ShardedScript, monkeypatch: pytest.MonkeyPatch) -> None:
    with refused("54000", f"the limit is {ROW_BYTES_MAX}"):
        script.write(script.insert(USERS, (4, "x" * ROW_BYTES_MAX)))
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 1000)
    script.write(script.insert(USERS, (4, "x" * 600)))
    with pytest.raises(SqlError) as full:
        script.write(script.insert(USERS, (5, "x" * 600)))
    assert (full.value.sqlstate, is_buffer_full(full.value)) == ("53400", True)
    assert "freecloud db shards" in full.value.hint
    with pytest.raises(SqlError) as large:
        script.write(script.insert(USERS, (5, "x" * 1000)))
    assert (large.value.sqlstate, is_buffer_full(large.value)) == ("54000", False)
    assert "fewer rows" in large.value.hint
    script.drain()
    script.write(script.insert(USERS, (5, "x" * 600)))
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 10)
    script.write(script.delete(USERS, 5))  # a commit that shrinks the buffer always fits


def test_a_conversion_is_exempt_from_the_limit_and_trimmed_over_several_entries(
    script: ShardedScript, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 1000)
    monkeypatch.setattr(trimming, "TRIM_MARKS_MAX", 1000)
    rows = [(number % 3, "x") for number in range(2500)]
    script.put(WHOLE)
    script.commit(script.insert(WHOLE, *rows))
    table = sharded(WHOLE)
    script.write(made=[table])
    assert buffer_size(script.reader) == (2500, 0)
    assert converted_bytes(script.reader) > 1000
    script.write(script.insert(table, (7, "new")), script.update(table, [2], (1, "x")))
    assert script.marks(table)[-1] == (2501, shard_of(7), 1)
    as_of = script.copy()
    for result, left in ((MORE_TO_TRIM, 1501), (MORE_TO_TRIM, 501), ("", 0)):
        assert (script.advance(as_of=as_of), len(script.rows(table))) == (result, left)
        assert script.whole(table) == [*rows, (7, "new")]
    assert (buffer_size(script.reader), converted_bytes(script.reader)) == ((0, 0), 0)


def lands(**shards: str) -> ShardedTable:
    directory = tuple(DirectoryEntry(key_bytes(value), value, shard) for value, shard in shards.items())
    return sharded(WHOLE, 2, DIRECTORY, directory=directory)


def test_the_map_has_the_shards_that_directories_name(script: ShardedScript) -> None:
    def names() -> list[str]:
        return sorted(one.name for one in read_map(script.reader).named)

    table = lands(de="eu")
    script.write(made=[table])
    assert (names(), read_map(script.reader).version) == (["eu"], script.index)
    script.write(script.insert(table, (1, "de")))
    script.drain()
    script.write(script.insert(table, (2, "us")))
    deleted, (images,) = replace(script.delete(table, 1), definition=0), script.images(table, 1)
    table = lands(us="america")
    script.write(deleted, made=[table], images=(replace(images, definition=0),))
    assert script.marks(table) == [(1, named_shard("eu"), 0), (2, shard_of("us"), 0), (2, named_shard("america"), 1)]
    assert names() == ["america", "eu"]  # the holders of "eu" have yet to delete its row
    script.drain()
    assert names() == ["america"]
    script.write(gone=[table.oid])
    assert names() == []


def test_a_store_without_sharded_tables_keeps_its_tables(tmp_path: Path) -> None:
    script = ShardedScript(tmp_path)
    script.write(made=[WHOLE])
    script.write(script.insert(WHOLE, (1, "x" * ROW_BYTES_MAX)))
    with refused("54000"):
        script.write(made=[sharded(WHOLE)])
    script.commit(script.insert(WHOLE, (2, "still whole")))
    assert not has_shards(script.reader)
    script.store.close()


def test_the_store_imports_shards_with_their_first_entry(tmp_path: Path) -> None:
    program = f"""
import sys, pathlib
from consensus.ledger.ledger_facts import Context
from query.store.tables import open_store
store = open_store(pathlib.Path({str(tmp_path)!r}), bytes(32))
assert not [name for name in sys.modules if "shard" in name]
print(type(store.run({SQL.encode(Advance(0, 0, ()))!r}, Context(2, 1, 0, "node"))).__name__)
"""
    assert (
        subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout == "Done\n"
    )
