"""The choice of a test's tier, the refusal of skips, and the division of a run among workers and nightly parts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests import schedule

ROOT = Path(__file__).parents[2]

FILES = {
    "unit/test_plain.py": """
import pytest
def test_unmarked(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.integration
@pytest.mark.nightly_except("1")
@pytest.mark.parametrize("case", [1, 2, pytest.param(3, marks=pytest.mark.soak)])
def test_cases(case): pass
""",
    "acceptance/test_corners.py": """
import pytest
pytestmark = pytest.mark.nightly
def test_corner(): pass
@pytest.mark.integration
def test_main_path(): pass
""",
    "conformance/test_skips.py": """
import pytest
from tests.tiers import missing_data, missing_in_kernel
def test_without_a_program(): pytest.skip("needs nginx")
def test_without_data(): missing_data("needs history")
def test_on_an_old_kernel(): missing_in_kernel("Landlock")
""",
    "journeys/test_path.py": """
import shutil
def test_other_programs_are_hidden(): assert shutil.which("sh") and not shutil.which("ldconfig")
""",
}


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Return a function that runs pytest on `FILES` with this project's settings and hooks."""
    folder = tmp_path_factory.mktemp("tiers")
    (folder / "pyproject.toml").write_text((ROOT / "pyproject.toml").read_text())
    for name, text in FILES.items():
        (folder / "tests" / name).parent.mkdir(parents=True)
        (folder / "tests" / name).write_text(text)

    def outcomes(*words, **variables):
        kept = {name: value for name, value in os.environ.items() if not name.startswith("FREECLOUD_")}
        command = [sys.executable, "-P", "-m", "pytest", "-p", "tests.conftest", "-vv", *words]
        environment = kept | {"PYTHONPATH": str(ROOT)} | variables
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
        lines = (line.partition("::test_")[2].split() for line in done.stdout.splitlines() if line.startswith("tests/"))
        return {words[0]: words[1] for words in lines if words}

    return outcomes


def test_each_test_is_in_one_tier(run):
    assert run("--tier", "test") == {"unmarked": "PASSED", "other_programs_are_hidden": "PASSED"}
    assert run("--tier", "integration") == {
        **dict.fromkeys(["slow", "cases[1]", "main_path"], "PASSED"),
        **dict.fromkeys(["without_a_program", "without_data", "on_an_old_kernel"], "SKIPPED"),
    }
    assert run("--tier", "nightly").keys() == {"cases[2]", "corner"}
    assert run("--tier", "nightly", "--part", "1").keys() == {"corner"}


def test_a_missing_program_fails_when_programs_are_required(run):
    outcomes = run("tests/conformance", FREECLOUD_REQUIRE_PROGRAMS="1")
    assert outcomes == {"without_a_program": "FAILED", "without_data": "SKIPPED", "on_an_old_kernel": "SKIPPED"}


def test_the_parts_share_all_files_evenly():
    seconds = {"a": 9.0, "b": 5.0, "c": 4.0, "d": 3.0, "e": 3.0, "f": 3.0}
    parts = schedule.split_into_parts(seconds, 3)
    assert sorted(file for part in parts for file in part) == sorted(seconds)
    assert sorted(sum(part.values()) for part in parts) == [8, 9, 10]


def test_the_workflow_runs_every_nightly_part():
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    assert workflow["jobs"]["nightly"]["strategy"]["matrix"]["part"] == list(range(1, schedule.NIGHTLY_PARTS + 1))


def test_every_recorded_duration_is_of_an_existing_file():
    assert [file for _, file in schedule.read_durations() if not (ROOT / file).exists()] == []


@pytest.mark.parametrize(
    ("tier", "cores", "gibibytes", "workers"),
    [("test", 2, 24, 3), ("integration", 2, 24, 4), ("test", 4, 2, 2), ("nightly", 1, 1, 1), ("test", 64, 256, 8)],
)
def test_the_number_of_workers_suits_cores_and_memory(tier, cores, gibibytes, workers):
    assert schedule.worker_count(tier, cores, gibibytes << 30) == workers
