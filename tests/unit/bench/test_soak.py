"""The soak runner: one log per part, failures recorded, and passed parts skipped."""

from __future__ import annotations

from pathlib import Path

from bench.registry import CLAIMS
from bench.soak import Part, checkout_digest, parts, resume, run_all


def test_every_claim_and_every_run_of_the_simulator_is_a_part() -> None:
    names = [part.name for part in parts(smoke=False)]
    simulated = ["sim.run", "sim.files", "sim.tables", "sim.shards", "sim.hunt", "sim.effects", "sim.branches"]
    simulated += ["sim.cut_graphs", "sim.collecting"]
    answers = ["sql.sqllogictest", "sql.generated", "sql.generated_sessions", "sql.regression_statements"]
    answers += ["sql.function_calls", "sql.listed", "sql.clients.suites", "sql.conversations"]
    assert names == ["tests", *simulated, "fuzz", *answers, *CLAIMS]
    assert [part.name for part in parts(smoke=True)] == names


def test_each_part_gets_its_whole_log_and_a_failure_does_not_stop_the_run(tmp_path: Path) -> None:
    broken = Part("broken", ("-c", "print('half'); raise SystemExit(3)"), "Fails.")
    long = Part("long", ("-c", "print(*range(500), sep='\\n')"), "Prints many lines.")
    assert run_all([broken, long], tmp_path / "results", tmp_path / "stamps") == ["broken (status 3)"]
    log = (tmp_path / "results" / "broken.log").read_text()
    assert "exit status 3" in log
    assert log.endswith("\n\nhalf\n")
    assert (tmp_path / "results" / "long.log").read_text().splitlines()[-500:] == [str(n) for n in range(500)]


def test_a_part_is_skipped_only_if_it_has_passed_with_this_code_and_command(tmp_path: Path) -> None:
    doom = tmp_path / "doom"
    script = f"import os; os.path.exists({str(doom)!r}) and os.kill(os.getpid(), 9); print(os.urandom(8).hex())"
    part = Part("dice", ("-c", script), "Says something else each time.")
    first = resume(part, tmp_path, "code")
    doom.touch()
    assert resume(Part("dice", (*part.command, "--full"), ""), tmp_path, "code")[1] == -9
    assert resume(part, tmp_path, "code") == first
    assert resume(part, tmp_path, "code", again=True)[1] == -9
    doom.unlink()
    second = resume(part, tmp_path, "code")
    assert second[1] == 0 and second != first
    assert resume(part, tmp_path, "other code") != second


def test_docs_logs_and_bytecode_do_not_count_as_a_code_change(tmp_path: Path) -> None:
    before = checkout_digest(tmp_path)
    ignored = ("docs/reference/measurements.md", "bench/results/figures/sql.json", "mesh/__pycache__/a.pyc")
    for name in (*ignored, "mesh/http/a.py"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("new")
        assert (checkout_digest(tmp_path) == before) == (name in ignored)
