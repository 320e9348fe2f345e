"""A seed is not run again while the code and its settings are unchanged."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.saved_progress import ROOT
from tests.sim.seed_progress import KeptReports
from tests.sim.simulation import Report

pytestmark = pytest.mark.nightly

ONE = Report(1, steps=9, struck={"crash": 2}, outcomes={"done": 3})
TWO = Report(2, failure="two leaders in term 3", checker="one-leader")


def test_reports_are_as_they_were(tmp_path: Path) -> None:
    with KeptReports(tmp_path / "run") as first:
        first.add(ONE)
        first.add(TWO)
    with KeptReports(tmp_path / "run") as second:
        assert second.reports == (ONE, TWO)


def test_whatever_a_seed_has_imported_counts() -> None:
    code = """
import sys
from tests.saved_progress import ROOT, made_of
from tests.sim.seed_progress import BEGINNINGS
from tests.sim.options import draw
from tests.sim.simulation import simulate
simulate(draw(1))
loaded = {str(getattr(module, "__file__", None)) for module in sys.modules.values()}
inside = {file for file in loaded if file.startswith(f"{ROOT}/") and "/site-packages/" not in file}
keeping = {str(ROOT / "tests/saved_progress.py"), str(ROOT / "tests/sim/seed_progress.py")}
print(len(inside), *(inside - keeping - {str(path) for path in made_of(BEGINNINGS)}))
"""
    told = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, timeout=120)
    count, *missed = told.stdout.split()
    assert int(count) > 100, told.stderr
    assert not missed
