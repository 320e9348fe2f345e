"""A statement is ended wherever Python is; what outlives it is whole all the same."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from importlib import import_module
from itertools import count
from pathlib import Path
from types import FrameType

import apsw
import pytest

from query.catalog.definitions import Table
from query.execution.changed_rows import ChangedRow
from query.execution.overlay import IN_VAIN_MAX, Overlay
from query.execution.turns import Turns
from query.session.sessions import Sessions
from query.store.alone import Alone
from tests.unit.query.test_client_habits import ask


def is_ended_at(step: int, job: Callable[[], object]) -> bool:
    """Python looks for signals when a function begins, and when one of C has returned."""
    steps = count()

    def look(frame: FrameType, event: str, _: object) -> None:
        if event in ("call", "c_return") and frame.f_code.co_name != "_in_time" and next(steps) == step:
            raise apsw.InterruptError("its turn is over")

    sys.setprofile(look)
    try:
        job()
    except apsw.InterruptError:
        return True
    finally:
        sys.setprofile(None)
    return False


@pytest.mark.parametrize("is_altered", [False, True])
@pytest.mark.parametrize("view", ["comes", "goes"])
async def test_no_half_of_a_view_is_used_later(tmp_path: Path, view: str, is_altered: bool) -> None:
    store = Alone(tmp_path)
    session = await Sessions(store).begin("freecloud", "freecloud", {})
    catalogs = []
    for text in ("create table t (a int)", "alter table t add b int"):
        await ask(session, text)
        catalogs.append(session.state.catalog)
    await session.close()
    (old,) = (each for _, each in catalogs[0].objects.values() if isinstance(each, Table))
    new = catalogs[is_altered].table(old.oid)
    text = f"SELECT c{len(new.columns)} FROM t{old.oid}"
    for step in count():
        with closing(store.connect()) as sqlite:
            overlay = Overlay(sqlite)
            overlay.write(old, old, [ChangedRow(-1, 0, (1,))])
            for _ in range(IN_VAIN_MAX + 1 if view == "goes" else 0):
                overlay.see(text)
                overlay.clear({}, 0)
            if not is_ended_at(step, partial(overlay.see, text)):
                break
            overlay.clear({}, 0)
            overlay.follow(catalogs[is_altered])
            overlay.index(new, 1, [1])
            assert not overlay.rows_behind(0)
            overlay.write(new, new, [ChangedRow(-1, 0, (7,) * len(new.columns))])
            overlay.see(text)
            assert sqlite.execute(text).fetchall() == [(7,)]


def test_no_turn_ends_within_an_import(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "slow_to_load.py").write_text("import signal\nsignal.raise_signal(signal.SIGALRM)\nWHOLE = True\n")
    monkeypatch.syspath_prepend(tmp_path)
    turns, before = Turns(), signal.getsignal(signal.SIGALRM)
    turns.watch()
    try:
        assert turns.take(partial(import_module, "slow_to_load"), 3600).WHOLE
    finally:
        signal.signal(signal.SIGALRM, before)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
        sys.modules.pop("slow_to_load", None)
