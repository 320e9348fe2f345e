"""Combining the inserts of a batch changes neither results nor state, so nodes that do not combine them agree."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from query.catalog.definitions import ForeignKey, Key
from query.shards import snapshot
from query.store.entries import NO_TENURE, REFUSED, SQL, Reliance, Together
from query.store.sharded import batches
from query.types import INT4
from tests.unit.query.store.script import table_of
from tests.unit.query.store.sharded_script import ShardedScript, sharded

COLUMNS = ("id", INT4), ("parent", INT4)
PLAIN = sharded(table_of(20000, "plain", *COLUMNS, keys=(Key(20001, "plain_pk", (1,), primary=True),)))
TREE = sharded(table_of(20010, "tree", *COLUMNS, keys=(Key(20011, "tree_pk", (1,), primary=True),)))
TREE = replace(TREE, foreign_keys=(ForeignKey(20012, "up", (2,), TREE.oid, (1,)),))
CHILD = replace(table_of(20020, "child", *COLUMNS), foreign_keys=(ForeignKey(20021, "fk", (2,), PLAIN.oid, (1,)),))
STATE = ("t20000", "t20010", "t20020", "shard_marks", "shard_tables", "shard_buffer", "tenures", "changed")


def history(folder: Path) -> list[object]:
    """Apply random batches, and return each one's result and the state after it."""
    script, random, seen = ShardedScript(folder), Random(1), []
    with closing(script.store):
        script.write(made=[PLAIN, TREE, CHILD])
        for number in range(120):
            entries = []
            for table in random.choices((PLAIN, TREE, CHILD), k=2):
                reliance = Reliance(random.choice((NO_TENURE, 5, 6)), 0, (), random.choice(((), (PLAIN.oid,))))
                for _ in range(3):
                    row = number + random.randrange(6), random.choice((None, number + random.randrange(6)))
                    since = script.index if random.random() < 0.95 else 1
                    entries.append(script.entry(script.insert(table, row), reliance=reliance, since=since))
            seen += script.store.apply(SQL.encode(Together(tuple(entries)))).split("\n")
            seen += [script.reader.execute(f"SELECT * FROM {name}").fetchall() for name in STATE]
            if number % 40 == 10:
                script.drain()
    return seen


def test_combined_inserts_end_like_separate_ones(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 3500)
    combined, runs = history(tmp_path / "combined"), []
    monkeypatch.setattr(batches, "_combined", lambda commits, _catalog: runs.append(commits))
    assert history(tmp_path / "separate") == combined
    assert runs and REFUSED in combined and "" in combined
