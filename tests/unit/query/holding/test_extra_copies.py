"""A part-time node's extra copies: they follow changes, catch up after a gap, and can replace lost holders."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from query.shards.holding import extra_copies
from query.shards.holding.state import COPY, CopyState
from query.shards.keys import named_shard
from query.shards.messages import ExtraPoll, ExtraReport, Report, Scan, Unusable
from query.shards.transitions import Adopt, Forget, Pin
from query.store.entries import SQL
from tests.tiers import sized
from tests.unit.query.clients import say
from tests.unit.query.holding.rig import ALL, Rig, random_statement, rig_in

SERVER, OTHER, LAPTOP = "node-1", "node-2", "node-3"


@asynccontextmanager
async def placed(tmp_path: Path) -> AsyncIterator[Rig]:
    async with rig_in(tmp_path, 3) as made:
        await made.create()
        await made.fill(1, 60)
        made.place(SERVER, OTHER)
        made.place(SERVER)
        yield made


def wake(rig: Rig, **fields: Any) -> Any:
    """Let the laptop do its work, and return its report."""
    rig.store.start_holder(LAPTOP)
    rig.ask(LAPTOP, ExtraPoll(0, 0, **fields))
    service = rig.holders.service(LAPTOP)
    assert service.wait(60)
    return service.report(LAPTOP)


def apply(rig: Rig, entry: object) -> None:
    rig.holders._apply(SQL.encode(entry))


def adopt(rig: Rig, report: ExtraReport, *, is_older: bool = False) -> None:
    apply(rig, Adopt(rig.holders.map().version, LAPTOP, tuple(ALL), report.as_of, is_older))


def check_extra(rig: Rig) -> None:
    """Assert that the laptop's current extra copies have the rows of `w`."""
    assert rig.check(LAPTOP, rig.holders.service(LAPTOP).file.state().extra) is None


@pytest.mark.nightly
async def test_an_extra_copy_follows_changes_and_can_be_adopted(tmp_path: Path) -> None:
    async with placed(tmp_path) as rig:
        report = wake(rig)
        assert (report.complete, report.extra, report.older) == ((), tuple(ALL), ())
        await rig.both("UPDATE @ SET v = 'new' WHERE id < 10", "DELETE FROM @ WHERE id > 50")
        rig.store.drain()
        assert rig.marks == 0 and rig.check(LAPTOP) is None
        rig.store.stop_holder(SERVER)
        adopt(rig, wake(rig))
        assert wake(rig).complete == tuple(ALL) and rig.check(LAPTOP) is None


async def test_catching_up_fetches_only_the_rows_that_differ(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with placed(tmp_path) as rig:
        wake(rig)
        rig.store.stop_holder(LAPTOP)
        await rig.both("UPDATE @ SET k = k + 7 WHERE id < 4", "DELETE FROM @ WHERE id > 50")
        await rig.fill(61, 62)
        rig.store.drain()
        assert rig.marks == 0
        fetched, real = list[int](), extra_copies.CatchUp._fetch

        def fetch(
            self: Any, snapshot: Any, table: Any, listing: Scan, wanted: list[tuple[int, int]]
        ) -> tuple[int, int]:
            fetched.extend(row for row, _ in wanted)
            return real(self, snapshot, table, listing, wanted)

        monkeypatch.setattr(extra_copies.CatchUp, "_fetch", fetch)
        assert wake(rig).extra == tuple(ALL) and fetched == [1, 2, 3, 61, 62]
        check_extra(rig)


async def test_an_older_copy_keeps_its_rows_and_is_read_only_after_it_was_accepted(tmp_path: Path) -> None:
    async with placed(tmp_path) as rig:
        wake(rig)
        rig.store.stop_holder(LAPTOP)
        await say(rig.session, "DELETE FROM t WHERE id > 50")
        rig.store.drain()
        await rig.fill(61, 62)
        rig.store.stop_holder(SERVER)
        report = wake(rig, accepted=tuple(ALL))
        assert (report.extra, report.older) == ((), tuple(ALL)), "it has accepted shards that another node holds"
        adopt(rig, report, is_older=True)
        assert wake(rig).complete == () and isinstance(rig.check(LAPTOP), Unusable)
        assert wake(rig, accepted=tuple(ALL)).complete == tuple(ALL)
        assert [one.id for one in rig.holders.map().holders] == [LAPTOP]
        assert rig.check(LAPTOP) is None, "it lacks only the deletion, like `w`"


async def test_changes_of_role_keep_the_rows_in_place(tmp_path: Path) -> None:
    async with placed(tmp_path) as rig:
        wake(rig)
        rig.store.stop_holder(SERVER)
        rig.holders.move(ALL, (SERVER, LAPTOP))
        assert wake(rig).complete == tuple(ALL), "it needed a source"
        rig.store.start_holder(SERVER)
        rig.store.drain()
        rig.place(SERVER)
        rig.store.stop_holder(SERVER)
        assert wake(rig).extra == tuple(ALL)
        check_extra(rig)
        assert type(wake(rig, keeps=False)) is Report
        assert rig.holders.service(LAPTOP).file.sizes(rig.holders.service(LAPTOP).file.state().tables[0]) == []


@pytest.mark.nightly
async def test_pinned_and_forgotten_shards_leave_the_extra_copy(tmp_path: Path) -> None:
    async with placed(tmp_path) as rig:
        options = """shard_by = directory, shard_key = land, shard_map = '{"de": "eu"}'"""
        await say(rig.session, f"CREATE TABLE d (land text NOT NULL) WITH ({options})")
        await say(rig.session, "INSERT INTO d VALUES ('de')")
        rig.place(SERVER, shards=[named_shard("eu")])
        assert named_shard("eu") in wake(rig).extra
        apply(rig, Pin("eu", (SERVER,)))
        apply(rig, Forget(rig.holders.map().version, tuple(ALL)))
        assert wake(rig).extra == tuple(ALL)
        file = rig.holders.service(LAPTOP).file
        assert [file.sizes(table) for table in file.state().tables] == [[], []]


def test_a_copy_without_extras_keeps_the_older_format() -> None:
    assert COPY.encode_oldest(CopyState(changes=1)).startswith(b"\x93\xabshards.copy\x01")


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(sized(1, full=12)))
@pytest.mark.usefixtures("small_steps")
async def test_extra_copies_are_exact_through_sleeps_and_moves(tmp_path: Path, seed: int) -> None:
    async with placed(tmp_path) as rig:
        rng, is_asleep = random.Random(seed), False
        wake(rig)
        for step in range(sized(25, full=120)):
            choice = rng.random()
            if choice < 0.35:
                await rig.both(random_statement(rng, step))
            elif choice < 0.42:
                rig.holders.move(range(rng.randrange(2), 1024, 2), rng.choice([(SERVER,), (OTHER,), (SERVER, OTHER)]))
            elif choice < 0.6:
                is_asleep = not is_asleep
                (rig.store.stop_holder if is_asleep else rig.store.start_holder)(LAPTOP)
            else:
                rig.store.step_shards()
            if not is_asleep and rng.random() < 0.5:
                wake(rig)
                check_extra(rig)
        rig.store.drain()
        assert wake(rig).extra == tuple(ALL)
        check_extra(rig)
