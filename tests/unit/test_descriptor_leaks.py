"""The suite's own check for leaked file descriptors."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import apsw
import pytest

from tests.descriptors import GROWTH_MAX, LeakCheck, closing_registered
from tests.standalone_store import StandaloneStore


def test_a_leak_is_reported_once_with_the_names_of_its_files(tmp_path: Path) -> None:
    check = LeakCheck()
    with ExitStack() as files:
        for number in range(2 * GROWTH_MAX):
            files.enter_context((tmp_path / f"leak-{number}.txt").open("w"))
            if number == GROWTH_MAX // 2:
                assert check.leaked() == ""
        assert f"{2 * GROWTH_MAX} of leak-N.txt" in check.leaked()
        assert check.leaked() == ""


def test_a_store_and_its_connections_are_closed_after_their_test(tmp_path: Path) -> None:
    with closing_registered():
        connection = StandaloneStore(tmp_path).connect()
    with pytest.raises(apsw.ConnectionClosedError):
        connection.execute("SELECT 1")
    assert not [each for each in Path("/proc/self/fd").iterdir() if each.resolve().is_relative_to(tmp_path)]
