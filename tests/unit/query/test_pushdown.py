"""Pushed-down queries: parameters, sessions, errors, limits, and the cases that run on streamed rows instead."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from query.shards.messages import Scan
from query.shards.pushdown import fragments, results, running, serving
from query.shards.pushdown.messages import CancelFragment, ContinueFragment, RunFragment
from query.values.array_form import listed
from tests.unit.query.pushing import Pair, pair_at

COLUMNS = "id int PRIMARY KEY, k int NOT NULL, n numeric, note text, at timestamptz, f float8"
ROWS = """INSERT INTO {t} SELECT g, g % 50, g / 8.0, 'note ' || g % 7,
    timestamptz '2024-01-01 00:00+00' + g * interval '1h', 1.0 / g FROM generate_series(1, 300) g"""

ENDLESS = "SELECT sum(length(md5(repeat(note, 5000000 + k)))) FROM spread"
"""It takes the holders about half a minute."""


@asynccontextmanager
async def drained(folder: Path, holders: int = 4) -> AsyncIterator[Pair]:
    async with pair_at(folder, COLUMNS, "shard_key = k", holders) as pair:
        await pair.on_both(ROWS)
        pair.store.drain()
        yield pair


async def test_the_shapes_that_are_pushed_down(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        await pair.on_both("CREATE VIEW {t}_view AS SELECT id, k * 2 AS twice, n FROM {t} WHERE id > 10")
        await pair.on_both("CREATE INDEX ON {t} (note)")
        await pair.on_both("ALTER TABLE {t} ADD COLUMN late int")
        for text in (
            "SELECT count(*), sum(twice), avg(n) FROM {t}_view WHERE twice > 8",
            "SELECT count(*) FROM (SELECT id, note FROM {t} WHERE k < 20) AS counted",
            "WITH some_rows AS (SELECT * FROM {t} WHERE k > 3) SELECT id FROM some_rows ORDER BY n DESC LIMIT 3",
            "SELECT id, note, count(*), max(n) FROM {t} GROUP BY id ORDER BY 1 LIMIT 5",
            "SELECT 'all', count(*) FROM {t} WHERE id < 0 GROUP BY 1",
            "SELECT count(*), sum(k), avg(n), min(note) FROM {t} WHERE id < 0",
            "SELECT 1 FROM {t} HAVING 1 < 2",
            "SELECT note, k % 2, grouping(note, k % 2), sum(n) FROM {t} GROUP BY CUBE (note, k % 2) ORDER BY 1, 2, 3",
            "SELECT note, rank() OVER (ORDER BY sum(k) DESC), current_user FROM {t} GROUP BY 1 ORDER BY 1",
            "SELECT DISTINCT count(*) FROM {t} GROUP BY note ORDER BY 1",
            "SELECT generate_series(1, max(k) / 20) FROM {t}",
            "SELECT count(late), sum(late), max(late) FROM {t}",
            "SELECT id FROM {t} ORDER BY note LIMIT 5",
            "SELECT id FROM {t} ORDER BY note DESC LIMIT 5 OFFSET 2",
            "SELECT 100 / (id - 9) FROM {t} ORDER BY id LIMIT 5",
            "SELECT FROM {t} ORDER BY id LIMIT 2",
        ):
            assert not isinstance(await pair.compare(text), str), text
            assert pair.was_pushed, text


async def test_other_queries_run_on_streamed_rows(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        for text in (
            "SELECT sum(f), avg(f) FROM {t}",
            "SELECT string_agg(note, ',' ORDER BY id), stddev(k) FROM {t}",
            "SELECT count(*) FROM {t} WHERE random() < 2",
            "SELECT count(*) FROM {t} WHERE note <> current_setting('TimeZone')",
            "SELECT max((k + 1200)::regclass::text) FROM {t}",
            "SELECT count(*) FROM {t} WHERE k IN (SELECT id FROM whole)",
            "SELECT id, sum(k) OVER () FROM {t} ORDER BY id LIMIT 2",
            "SELECT id FROM {t} ORDER BY id LIMIT 10001",
            "SELECT id FROM {t} ORDER BY id LIMIT NULL",
        ):
            assert not isinstance(await pair.compare(text), str), text
            assert pair.sent(Scan) and not pair.sent(RunFragment), text


async def test_equal_values_that_look_different_are_shown_as_by_a_whole_table(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        value = "round(k % 2, id % 3)"
        for text, is_pushed in (
            (f"SELECT min({value}), max({value}), count(DISTINCT {value}) FROM {{t}}", True),
            (f"SELECT DISTINCT {value} FROM {{t}} ORDER BY 1", True),
            (f"SELECT {value}, max(note) FROM {{t}} WHERE id % 3 = 1 GROUP BY 1", True),
            (f"SELECT {value}, max(note) FROM {{t}} GROUP BY 1", False),
            (f"SELECT sum(DISTINCT {value}) FROM {{t}}", False),
        ):
            assert not isinstance(await pair.compare(text), str), text
            assert pair.was_pushed == is_pushed, text


async def test_parameters_choose_the_shards_and_the_limit_of_each_execution(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        for parameters, shards in (((7, 2, 0), 1), ((8, 3, 1), 1), ((None, 3, None), 0)):
            await pair.compare("SELECT id + $1 FROM {t} WHERE k = $1 ORDER BY n DESC LIMIT $2 OFFSET $3", *parameters)
            assert pair.shards_asked == shards
        await pair.compare(
            "SELECT sum(n * $2), $3::text FROM {t} WHERE k = ANY ($1)", listed([1, 2, None]), "1.50", "x"
        )
        assert pair.shards_asked == 2
        assert await pair.compare("SELECT id FROM {t} ORDER BY id LIMIT $1", -1) == "2201W"
        assert await pair.compare("SELECT count(*) FROM {t} WHERE k = 1 / $1", 0) == "22012"


async def test_holders_use_the_settings_and_the_time_of_the_session(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        text = "SELECT at::date, min(at::text), max((at - '2024-01-01')::text) FROM {t} GROUP BY 1 ORDER BY 1"
        before = await pair.compare(text)
        for setting in ("TIME ZONE 'Asia/Tokyo'", "DateStyle = German", "IntervalStyle = iso_8601"):
            await pair.rows(f"SET {setting}")
            after = await pair.compare(text)
            assert pair.was_pushed and after != before
            before = after
        await pair.rows("BEGIN")
        await pair.compare(
            "SELECT max(now() + k * interval '1 s'), min(('now' || left(note, 0))::timestamptz) FROM {t}"
        )
        assert pair.was_pushed


async def test_privileges_are_checked_before_a_holder_is_asked(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        await pair.rows("CREATE ROLE reader")
        await pair.on_both("GRANT SELECT (k) ON {t} TO reader")
        await pair.rows("SET ROLE reader")
        assert await pair.compare("SELECT max(note) FROM {t}") == "42501"
        assert not pair.requests
        assert not isinstance(await pair.compare("SELECT k FROM {t} ORDER BY k LIMIT 1"), str)
        assert pair.was_pushed


async def test_an_error_on_a_holder_keeps_its_code_unless_its_row_is_marked(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        for text, sqlstate in (
            ("SELECT sum(100 / (id - 77)) FROM {t}", "22012"),
            ("SELECT max(note::int) FROM {t}", "22P02"),
            ("SELECT id FROM {t} ORDER BY id * 100000000 LIMIT 1", "22003"),
        ):
            assert await pair.compare(text) == sqlstate
            assert pair.was_pushed
        await pair.on_both("DELETE FROM {t} WHERE id = 77")
        assert not isinstance(await pair.compare("SELECT sum(k) FROM {t} WHERE id > 70 AND 9 / (id - 77) > 0"), str)
        assert pair.was_pushed


async def test_a_transaction_sees_its_own_changes_and_its_snapshot(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        text = "SELECT count(*), sum(n) FROM {t}"
        for change in ("DELETE FROM {t} WHERE k = 1", "TRUNCATE {t}", "ALTER TABLE {t} DROP COLUMN f"):
            await pair.rows("BEGIN")
            await pair.on_both(change)
            await pair.compare(text)
            assert not pair.sent(RunFragment)
            await pair.rows("ROLLBACK")
        await pair.rows("BEGIN ISOLATION LEVEL REPEATABLE READ")
        before = await pair.compare(text)
        reader, pair.session = pair.session, await pair.sessions.begin("freecloud", "freecloud", {})
        await pair.on_both("DELETE FROM {t} WHERE k < 9")
        await pair.session.close()
        pair.session = reader
        pair.store.drain()
        assert await pair.compare(text) == before
        assert pair.was_pushed
        await pair.rows("COMMIT")
        assert await pair.compare(text) != before
        await pair.on_both("TRUNCATE {t}")
        assert await pair.compare(text) == ([(20, -1), (1700, -1)], [(0, None)])


async def test_a_query_fails_if_no_holder_of_a_shard_answers(tmp_path: Path) -> None:
    async with drained(tmp_path) as pair:
        for holder in ("node-1", "node-2"):
            pair.store.stop_holder(holder)
        await pair.compare("SELECT count(*) FROM {t}")
        assert pair.was_pushed
        pair.store.stop_holder("node-3")
        assert await pair.outcome("SELECT count(*) FROM spread") == "57P03"


async def test_a_result_can_be_larger_than_a_message(tmp_path: Path) -> None:
    async with drained(tmp_path, holders=1) as pair:
        await pair.compare("SELECT md5(max(repeat(note, 1500))) FROM {t} GROUP BY id ORDER BY id")
        assert pair.was_pushed
        assert max(each.page for _, each in pair.requests if isinstance(each, ContinueFragment)) >= 3


@pytest.mark.nightly_except("result", "marks", "version")
@pytest.mark.parametrize(
    ("module", "limit", "value"),
    [
        (results, "RESULT_BYTES_MAX", 200),
        (running, "MARKS_MAX", 5),
        (running, "REQUEST_BYTES_MAX", 100),
        (serving, "FRAGMENTS_MAX", 0),
        (serving, "UNREAD_BYTES_MAX", 200),
        (fragments, "_PARTS", {}),  # as on a version with other kinds of expression
    ],
    ids=["result", "marks", "request", "fragments", "unread", "version"],
)
async def test_beyond_a_limit_the_query_runs_on_streamed_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: object, limit: str, value: object
) -> None:
    async with drained(tmp_path, holders=1) as pair:
        await pair.on_both("DELETE FROM {t} WHERE k = 1")
        fragments.decode_fragment.cache_clear()
        monkeypatch.setattr(module, limit, value)
        assert not isinstance(await pair.compare("SELECT k, sum(n) FROM {t} GROUP BY k ORDER BY k"), str)
        assert pair.sent(Scan)


@pytest.mark.nightly_except("cancel")
@pytest.mark.parametrize("cause", ["cancel", "timeout", "silence"])
async def test_a_holder_stops_a_fragment_that_nobody_waits_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    started, outcomes = threading.Event(), list[object]()
    has_ended, compute = threading.Event(), serving.FragmentServer._outcome

    def recorded(*arguments: object) -> object:
        started.set()
        try:
            outcomes.append(compute(*arguments))  # type: ignore[arg-type]
            return outcomes[-1]
        finally:
            has_ended.set()

    async def cancel_once_started() -> None:
        await trio.to_thread.run_sync(started.wait, abandon_on_cancel=True)
        pair.session.cancel()

    monkeypatch.setattr(serving.FragmentServer, "_outcome", recorded)
    async with drained(tmp_path, holders=1) as pair, trio.open_nursery() as nursery:
        if cause == "timeout":
            await pair.rows("SET statement_timeout = 600")
            while not started.is_set():  # on a loaded machine the time can be up before the request is sent
                assert await pair.outcome(ENDLESS) == "57014"
        else:
            if cause == "silence":
                monkeypatch.setattr("query.shards.pushdown.client.Exchange._cancel", lambda _: None)
            nursery.start_soon(cancel_once_started)
            assert await pair.outcome(ENDLESS) == "57014"
        service = pair.store.holders.service("node-1")
        if cause == "silence":
            assert not pair.sent(CancelFragment)
            for job in service._fragments._jobs.values():  # type: ignore[union-attr]
                job.deadline.at = 0.0
            assert not service.is_busy
        await trio.to_thread.run_sync(has_ended.wait, abandon_on_cancel=True)
        assert outcomes[0] == serving._stopped()
        await pair.rows("RESET statement_timeout")
        await pair.compare("SELECT count(*) FROM {t}")
