"""The SQL history's service with its real child process, an engine without a mesh, and a bucket in memory."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from daemon.config.home import Home
from daemon.sql.history import EMPTY_POINT, operations
from daemon.sql.history.leading import Leadership
from daemon.sql.history.manifest import chunk_names
from daemon.sql.history.points import DAY_MS, HOUR_MS, PAUSE_MS
from daemon.sql.history.service import SqlHistory
from mesh.errors import MissingError, UnavailableError
from tests.conformance.test_mesh_backup_databases import Engine, engine
from tests.unit.storage.fake_files import fake_files

pytestmark = [pytest.mark.integration, pytest.mark.real_time]

APP = """
CREATE ROLE app_shop LOGIN; CREATE SCHEMA app_shop AUTHORIZATION app_shop; SET ROLE app_shop;
CREATE TABLE orders AS SELECT 1 AS n"""


class Node:
    """Stands in for a leader's core, ledger and catalog."""

    def __init__(self, database: Engine, folder: Path) -> None:
        self._database, self.home = database, Home(database.home)
        self.time_ms, self.applied, self.is_full = 20_000 * DAY_MS, 0, False
        self.ledger = self.leaders_clock = self.headroom = self.store = self
        self.state, self.keys = SimpleNamespace(secrets={}), None
        self.events = SimpleNamespace(add=lambda kind, text: None)
        self.files, self.index, _ = fake_files(folder)
        self.history = SqlHistory(cast(Any, self), self.files, cast(Any, self), frozenset)

    def run(self, script: str) -> list[tuple[str | None, ...]]:
        self.applied += 1
        return self._database.run(script)

    async def has_objects(self) -> bool:
        return bool(self._database.run("SELECT 1 FROM freecloud_changes"))

    async def now_ms(self) -> int:
        return self.time_ms

    async def read_barrier(self, *, deadline: float) -> None:
        await trio.lowlevel.checkpoint()

    def has_lost_quorum(self) -> bool:
        return False

    def check_chunk_copy(self) -> None:
        if self.is_full:
            raise UnavailableError("the disk is full")

    async def points(self) -> list[tuple[str, int]]:
        return [(point.reason, point.tables) for point in (await self.history.operations.store.index()).points]

    def chunks(self) -> set[str]:
        page = self.files.with_system_buckets().page("_sql", prefix="chunks/", delimiter="", after="", limit=1000)
        return {each.key.removeprefix("chunks/") for each in page.objects}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with engine(tmp_path / "a") as made:
        node = Node(made, tmp_path)
        yield node
        node.index.index.close_file()


async def test_points_that_overlap_keep_their_snapshots(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    lines: list[str] = []

    async def report(text: str) -> None:
        lines.append(text)

    history = node.history
    with monkeypatch.context() as without_child:
        without_child.setattr(operations, "PROGRAM", ("/nonexistent",))
        assert await history.take_point("before a release") == EMPTY_POINT
    async with history.prepare_point("first") as first:  # the first table comes later
        node.run(APP)
        await first.fix()
        node.run("UPDATE app_shop.orders SET n = 2")
        second_id = await history.take_point("second")
        first_id = await first.save()
    assert await node.points() == [("first", 1), ("second", 1)]
    assert await history.has_point(first_id) and not await history.has_point("3")

    await history.restore_app(first_id, "shop", report=report)
    await history.restore_app(second_id, "shop", into="shop-test", report=report)
    assert node.run("SELECT * FROM app_shop.orders a, app_shop_test.orders b") == [("1", "2")]
    await history.restore_app(EMPTY_POINT, "shop", report=report)
    assert node.run("SELECT to_regclass('app_shop.orders')") == [(None,)]
    assert not [text for text in lines if text.startswith("warning")]
    with pytest.raises(MissingError, match="no point '3'"):
        await history.restore_app("3", "shop", report=report)


async def test_the_leader_saves_thins_and_collects(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    pinned = {"1"}
    leader = Leadership(node.history.operations, lambda: pinned)

    async def let_pass(time_ms: int, step_ms: int = HOUR_MS) -> None:
        for _ in range(time_ms // step_ms):
            node.time_ms += step_ms
            await leader.step()

    for script in (APP, "UPDATE app_shop.orders SET n = 2"):
        node.run(script)
        await let_pass(PAUSE_MS, PAUSE_MS)
    assert await node.points() == [("scheduled", 1)] * 2

    monkeypatch.setattr(operations, "PROGRAM", ("/nonexistent",))
    entries, chunks = node.index.applied, node.chunks()
    await let_pass(3 * DAY_MS)
    assert (len(await node.points()), node.chunks(), leader.problem) == (5, chunks, "")
    assert node.index.applied - entries == 3

    node.run("DROP SCHEMA app_shop CASCADE")
    await let_pass(6 * DAY_MS)
    assert node.chunks() == chunks
    await let_pass(2 * DAY_MS)
    store = node.history.operations.store
    first = (await store.index()).points[0]
    assert first.id == "1" and node.chunks() == await store.read(lambda reader: chunk_names(reader, [first.root]))
    pinned.clear()
    await let_pass(5 * HOUR_MS)
    assert (node.chunks(), leader.problem) == (set(), "")


async def test_a_failing_history_is_shown_until_it_works(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    published: list[bytes] = []

    async def publish(ledger: object, keys: object, name: str, change: Any, *, deadline: float) -> None:
        published.append(change(None))

    monkeypatch.setattr("daemon.sql.history.leading.change_secret", publish)
    leader = node.history._leadership = Leadership(node.history.operations, frozenset)
    node.run(APP)
    for node.is_full, warnings in ((True, 0), (True, 1), (False, 0)):
        leader._retry_at = 0.0
        await leader.step()
        assert len([text for text in node.history.warnings() if text.endswith("the disk is full")]) == warnings
    assert published == [b"the disk is full"]
    assert await node.points() == [("scheduled", 1)]
