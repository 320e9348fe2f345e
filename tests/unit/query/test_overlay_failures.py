"""The overlay stays usable when one of its SQLite statements runs out of memory."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count
from pathlib import Path

import apsw
import pytest

from query.catalog.definitions import Table
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import IN_VAIN_MAX, Overlay
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.test_client_habits import ask


def fails_at(step: int, sqlite: apsw.Connection, job: Callable[[], object]) -> bool:
    steps = count()

    def trace(*_: object) -> bool:
        if next(steps) == step:
            raise MemoryError
        return True

    sqlite.exec_trace = trace
    try:
        job()
    except MemoryError:
        return True
    finally:
        sqlite.exec_trace = None
    return False


@pytest.mark.parametrize("is_altered", [False, True])
@pytest.mark.parametrize("view", ["comes", "goes"])
async def test_no_half_of_a_view_is_used_later(tmp_path: Path, view: str, is_altered: bool) -> None:
    store = StandaloneStore(tmp_path)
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
            if not fails_at(step, sqlite, partial(overlay.see, text)):
                break
            overlay.clear({}, 0)
            overlay.follow(catalogs[is_altered])
            overlay.index(new, 1, [1])
            assert not overlay.rows_behind(0)
            overlay.write(new, new, [ChangedRow(-1, 0, (7,) * len(new.columns))])
            overlay.see(text)
            assert sqlite.execute(text).fetchall() == [(7,)]
