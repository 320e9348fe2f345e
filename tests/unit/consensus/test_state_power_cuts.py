"""No cut of power ruins a state, or takes from it what was durable."""

from __future__ import annotations

import os
import random
import re
import shutil
import sys
from contextlib import closing
from pathlib import Path

import pytest

from consensus.fsm.sqlite_state import SqliteState
from tests.e2e.strace import has_strace
from tests.unit.consensus.power_cuts import Medium, record
from tests.unit.consensus.test_sqlite_state import KEY, TABLES, Writer, things

CUTS = 600


def live(folder: Path) -> Writer:
    """A state's life, the same each time. It says on stdout what is durable."""
    writer = Writer(SqliteState(folder, KEY, TABLES))
    writer.fill()
    for moment in range(12):
        state = writer.state
        writer.write(writer.rng.randrange(4))
        if moment % 4 == 1:
            with state.view():  # some of what follows is copied, and the rest is not
                writer.write(5)
                state.checkpoint()
                os.write(1, f"durable {state.durable}\n".encode())
        elif moment % 4 == 3:
            state.close_file()
        state.checkpoint()
        os.write(1, f"durable {state.durable}\n".encode())
        if moment == 8:
            with closing(state.view().copy()) as copy, closing(state.receive()) as received:
                received.write(copy.read(0, copy.size_bytes))
                state.prepare(received)
                state.install_prepared()
    writer.write(5)
    return writer


@pytest.mark.slow
@pytest.mark.skipif(not has_strace(), reason="needs strace, and leave to trace")
def test_whenever_the_power_is_cut_the_state_is_one_that_was(tmp_path: Path) -> None:
    folder = tmp_path / "state"
    calls = record([sys.executable, "-m", __spec__.name, str(folder)], tmp_path / "trace")
    history = live(tmp_path / "again").history
    rng = random.Random(5)
    moments = sorted(rng.sample(range(len(calls)), CUTS))
    medium, durable = Medium(folder), 0
    for number, call in enumerate(calls):
        medium.take(call)
        if told := re.fullmatch(rb"durable (\d+)\n", call.payload):
            durable = int(told[1])
        if number in moments:
            left = tmp_path / "left"
            shutil.rmtree(left, ignore_errors=True)
            left.mkdir()
            medium.cut(left, rng)
            state = SqliteState(left, KEY, TABLES)
            assert state.applied >= durable
            assert things(state) == history[state.applied]
            state.close_file()
    assert durable > 30


if __name__ == "__main__":
    live(Path(sys.argv[1]))
