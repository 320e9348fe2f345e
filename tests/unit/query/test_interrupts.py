"""A statement that is interrupted at any point of its thread leaves no lock held and no snapshot open."""

from __future__ import annotations

import gc
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType

import apsw
import pytest

from query.execution.turns import Aside, uninterrupted
from tests.unit.query.pushing import pair_at


class Interrupter:
    """Replaces `Aside.run`, and ends each job at the first call or return where no earlier job was ended.

    These are the places where Python delivers an asynchronous exception.
    """

    def __init__(self, aside: Aside) -> None:
        self.has_interrupted = False
        self.exposed_locks = 0
        self.places: set[object] = set()
        self._aside = aside

    def run(self, job: Callable[[], object]) -> object:
        def watched() -> object:
            sys.setprofile(self._on_event)
            try:
                return job()
            finally:
                sys.setprofile(None)

        return Aside.run(self._aside, watched)

    def _on_event(self, frame: FrameType, event: str, _argument: object) -> None:
        if event not in ("call", "c_return") or self.has_interrupted or self._aside._lock.locked():
            return
        assert frame.f_back is not None
        place = frame.f_code, frame.f_lasti, frame.f_back.f_code
        if frame.f_code is threading.Condition.__enter__.__code__ and self._aside._thread:
            self.exposed_locks += 1  # an interrupt here would hang the test
        elif place not in self.places:
            self.places.add(place)
            self.has_interrupted = True
            self._aside.end()


@pytest.fixture
def _no_garbage_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("_no_garbage_collection")
@pytest.mark.parametrize(
    "query",
    [
        pytest.param("SELECT sum(n) FROM spread", id="pushed down"),
        pytest.param("SELECT sum(n::float8) FROM spread", id="streamed"),
        pytest.param("SELECT sum(n) FROM spread WHERE id = 1 AND pg_sleep(0.001) IS NOT NULL", id="sleeping"),
    ],
)
async def test_an_interrupted_sharded_query_leaves_the_session_usable_and_current(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, query: str
) -> None:
    async with pair_at(tmp_path, "id int PRIMARY KEY, n int", "shard_key = id", holders=1) as pair:
        await pair.on_both("INSERT INTO {t} SELECT g, 0 FROM generate_series(1, 20) g")
        pair.store.drain()
        assert await pair.rows(query) == [(0,)]
        writer = await pair.sessions.begin("freecloud", "freecloud", {})
        aside = pair.session.state.tools.runner._aside
        interrupter = Interrupter(aside)
        while True:
            interrupter.has_interrupted = False
            with monkeypatch.context() as patch:
                patch.setattr(aside, "run", interrupter.run)
                outcome = await pair.outcome(query)
            if not interrupter.has_interrupted:
                break
            assert outcome in ("57014", ([(20, -1)], [(0,)]), ([(701, -1)], [(0,)]))
            count = len(interrupter.places)
            await writer.execute(await writer.prepare(f"UPDATE whole SET n = {count} WHERE id = 1", ()), ())
            await writer.finish()
            assert await pair.rows("SELECT n FROM whole WHERE id = 1") == [(count,)]
        await writer.close()
        assert await pair.rows(query) == [(0,)]
        assert len(interrupter.places) > 100
        assert interrupter.exposed_locks == 0


def test_an_interrupt_waits_for_the_end_of_the_outermost_uninterrupted_block() -> None:
    aside, steps = Aside(), []

    def job() -> None:
        with uninterrupted():
            with uninterrupted():
                aside.end()
                steps.append("inner")
            steps.append("outer")
        steps.append("after")

    def run() -> None:
        with pytest.raises(apsw.InterruptError):
            aside.run(job)
        with uninterrupted():
            steps.append("no job")

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    assert steps == ["inner", "outer", "no job"]
