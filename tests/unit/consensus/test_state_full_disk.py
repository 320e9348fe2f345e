"""A state file that cannot be created on a full disk is created once there is room."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import pytest

from consensus.fsm.sqlite_state import SqliteState
from consensus.log.disk import NoSpace
from tests.e2e import mounts
from tests.unit.consensus.test_sqlite_state import opened, put, things

pytestmark = pytest.mark.integration

PAGE_BYTES = 4096


def write_first_entry(state: SqliteState) -> None:
    with state.batch():
        put(state, 1, b"value")
        state.advance(1, 1)


@pytest.mark.root
def test_the_first_write_can_be_retried_wherever_the_space_runs_out(tmp_path: Path) -> None:
    if not mounts.can_mount(tmp_path / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(tmp_path / "small", 4 << 20) as small:
        for pages in range(12):
            state = opened(small / f"state{pages}")
            filler = mounts.fill(small)
            os.truncate(filler, filler.stat().st_size - pages * PAGE_BYTES)
            with pytest.raises(NoSpace):
                write_first_entry(state)
            with suppress(NoSpace):
                write_first_entry(state)
            filler.unlink()
            write_first_entry(state)
            assert things(state) == {1: b"value"}
            state.close_file()
