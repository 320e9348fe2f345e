"""The rules of the SQL history: chunks, retention, collection, and the statements that get a point."""

from __future__ import annotations

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from daemon.sql.history import chunks
from daemon.sql.history.chunks import CHUNK_BYTES_MAX, ChunkReader, ChunkWriter, cut
from daemon.sql.history.points import (
    DAY_MS,
    HOUR_MS,
    KEPT_MS,
    MARKED_MAX,
    MINUTE_MS,
    PAUSE_MS,
    POINTS_MAX,
    Index,
    Point,
    decode_index,
    encode_index,
    is_collectable,
    pause_ms,
    thinned,
    with_next_epoch,
    with_point,
)
from daemon.sql.history.risky import reason_before
from mesh.errors import ConflictError, DamagedError, ExhaustedError

START_MS = 20_000 * DAY_MS


def added(index: Index, at_ms: int, *, is_marked: bool = False) -> Index:
    return with_point(index, Point(at_ms, "", is_marked, position=index.last_id), index)


def after(days: int, every_ms: int, pinned: tuple[str, ...] = ()) -> Index:
    index = Index("")
    for at_ms in range(START_MS, START_MS + days * DAY_MS, every_ms):
        index = thinned(added(index, at_ms), at_ms, pinned)
    return index


def test_an_inserted_line_changes_few_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chunks, "LIST_BYTES", 512)
    stored: dict[str, bytes] = {}
    lines = [b"%d\trow\n" % number for number in range(20_000)]
    reader, names = ChunkReader(stored.__getitem__), set[str]()
    reader.add_names(ChunkWriter(stored.__setitem__, b"key", 0, ()).write(lines, 512), names)
    assert names == stored.keys() and len(names) > 200
    lines.insert(7000, b"new\n")
    root = ChunkWriter(stored.__setitem__, b"key", 1, names).write(lines, 512)
    assert list(reader.lines(root)) == lines
    assert len(stored) - len(names) <= 6


def test_a_long_line_is_cut_and_joined() -> None:
    stored: dict[str, bytes] = {}
    lines = [b"a\n", b"x" * (2 * CHUNK_BYTES_MAX) + b"\n", b"\n", b"b\n"]
    assert max(map(len, cut(lines, chunks.ROWS_BYTES))) <= CHUNK_BYTES_MAX
    root = ChunkWriter(stored.__setitem__, b"key", 0, ()).write(lines)
    assert list(ChunkReader(stored.__getitem__).lines(root)) == lines


def test_damage_is_named() -> None:
    with pytest.raises(DamagedError, match="chunk 0-0-ab"):
        list(ChunkReader(lambda name: b"other bytes").lines("0-0-ab"))
    with pytest.raises(DamagedError, match="index"):
        decode_index(b'{"key": ""}')
    assert decode_index(encode_index(index := after(1, 6 * HOUR_MS))) == index


def test_points_thin_out_with_age_and_cover_a_week() -> None:
    index = after(10, 2 * PAUSE_MS, pinned=("5",))
    pinned, *points = index.points
    now_ms = points[-1].at_ms
    assert pinned.id == "5"
    assert KEPT_MS <= now_ms - points[0].at_ms <= KEPT_MS + DAY_MS
    for point, following in pairwise(points):
        age_ms = now_ms - point.at_ms
        gap_ms = 2 * PAUSE_MS if age_ms <= HOUR_MS else HOUR_MS if age_ms <= DAY_MS else DAY_MS
        assert following.at_ms - point.at_ms <= gap_ms
    assert len(points) < 40
    assert thinned(index, now_ms, ()).points == tuple(points)


@pytest.mark.parametrize("jump_ms", [400 * DAY_MS, -400 * DAY_MS])
def test_a_wrong_clock_costs_a_day_at_most(jump_ms: int) -> None:
    index = after(10, DAY_MS)
    wrong_ms = index.points[-1].at_ms + jump_ms
    later = thinned(added(thinned(index, wrong_ms, ()), wrong_ms), wrong_ms, ())
    corrected = thinned(added(later, wrong_ms - jump_ms), wrong_ms - jump_ms, ())
    assert set(index.points[2:-1]) <= set(corrected.points)


def test_the_last_point_never_expires() -> None:
    index = added(Index(""), START_MS)
    assert thinned(index, START_MS + 1000 * DAY_MS, ()) == index


def test_marked_points_and_the_last_with_a_table_stay_for_the_week() -> None:
    index = Index("")
    for second in range(MARKED_MAX + 5):
        index = added(index, START_MS + second, is_marked=True)
    index = added(added(index, START_MS + 1000), START_MS + 1001)
    index = with_point(index, Point(START_MS + 1002, "", False, 1000), index, lacks_tables=True)
    for day in range(1, 9):
        ids = [int(point.id) for point in index.points]
        assert day == 1 or day == 8 or ids[:MARKED_MAX] == [*range(7, MARKED_MAX + 6), MARKED_MAX + 7]
        index = thinned(added(index, START_MS + day * DAY_MS), START_MS + day * DAY_MS, ())
    assert not any(point.is_marked for point in index.points)


def test_a_point_that_is_stored_late_takes_its_place() -> None:
    began = added(Index(""), START_MS)
    index = with_point(began, Point(START_MS + 2, "", False, position=9), began)
    index = with_point(index, Point(START_MS + 1, "", False, position=8), began)
    assert [point.id for point in index.points] == ["1", "3", "2"]


def test_the_index_is_bounded() -> None:
    one = added(Index(""), START_MS)
    with pytest.raises(ExhaustedError, match="too many points"):
        added(replace(one, points=one.points * POINTS_MAX), START_MS)


def test_expensive_points_are_rarer() -> None:
    index = after(1, HOUR_MS)

    def pause_after(**cost: int) -> int:
        return pause_ms(replace(index, points=(*index.points, replace(index.points[-1], **cost))))

    assert pause_ms(added(Index(""), START_MS)) == MINUTE_MS
    assert pause_after(took_ms=500) == PAUSE_MS
    assert pause_after(took_ms=MINUTE_MS) == 50 * MINUTE_MS
    assert pause_after(added_bytes=2**29) == DAY_MS // 2
    assert pause_after(took_ms=HOUR_MS) == DAY_MS


@pytest.mark.parametrize("seed", range(10))
def test_collectors_never_delete_what_a_point_needs(seed: int) -> None:
    """Writers and collectors stall for any time between their steps. A chunk is its epoch and its content."""
    rng, index, now_ms = random.Random(seed), Index(""), START_MS
    stored: set[tuple[int, int]] = set()
    needs: dict[str, set[tuple[int, int]]] = {"": set()}
    writers: list[tuple[Index, str]] = []
    collectors: list[Index] = []
    outcomes = set()
    for step in range(1500):
        action = rng.choice(["begin", "commit", "commit", "read", "sweep", "thin"])
        if action == "begin":
            known = {content: epoch for epoch, content in needs[index.newest.root if index.newest else ""]}
            needs[str(step)] = {(known.get(each, index.epoch), each) for each in rng.sample(range(8), 3)}
            stored |= {chunk for chunk in needs[str(step)] if chunk[1] not in known}
            writers.append((index, str(step)))
        elif action == "commit" and writers and rng.random() < 0.6:
            began, root = writers.pop(rng.randrange(len(writers)))
            try:
                index = with_point(index, Point(now_ms, "", False, int(root), root), began)
                outcomes.add("added")
            except ConflictError:
                outcomes.add("refused")
        elif action == "read":
            collectors.append(index)
        elif action == "sweep" and collectors:
            seen = collectors.pop(rng.randrange(len(collectors)))
            needed = set().union(*(needs[point.root] for point in seen.points))
            if garbage := {chunk for chunk in stored - needed if is_collectable(seen, chunk[0])}:
                stored -= garbage
                outcomes.add("deleted")
        elif action == "thin":
            now_ms += rng.choice([MINUTE_MS, HOUR_MS, DAY_MS])
            index = with_next_epoch(thinned(index, now_ms, ()), now_ms)
        assert all(needs[point.root] <= stored for point in index.points)
    assert outcomes == {"added", "refused", "deleted"}


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("drop  table a", "before DROP TABLE"),
        ("BEGIN; -- tidy up\n/* all */ DROP /* of */ SCHEMA s CASCADE", "before DROP SCHEMA"),
        ("SELECT 1;truncate a", "before TRUNCATE"),
        ("ALTER TABLE a DROP COLUMN b", "before ALTER TABLE"),
        ("DELETE FROM a WHERE b; update a set b = 1;", "before UPDATE without WHERE"),
        ("delete from a", "before DELETE without WHERE"),
        ("UPDATE a SET b = 'where' -- WHERE c", "before UPDATE without WHERE"),
        ("UPDATE a SET b = E'\\';' WHERE c", ""),
        pytest.param("SELECT drop" + ";/*" * 100_000, "", id="unterminated comments"),
        ("DELETE FROM a\nWHERE b", ""),
        ("ALTER TABLE a ALTER b DROP NOT NULL, DROP CONSTRAINT c", ""),
        ("SELECT 'drop table' AS truncate; DROP VIEW v", ""),
        ("INSERT INTO a VALUES (1) ON CONFLICT (b) DO UPDATE SET b = 2", ""),
    ],
)
def test_risky_statements_are_recognized(script: str, reason: str) -> None:
    assert reason_before(script) == reason
