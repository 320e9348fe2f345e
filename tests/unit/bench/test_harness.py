"""What a figure says of itself, and how a run ends."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import machine
from bench.harness import FAILED, UNDECIDED, Claim, Figure, Peer, Report, Run, main
from bench.samples import NotMeasuredError

MET, OVER = Figure("took", 1.0, "s", "one", 2.0), Figure("took", 3.0, "s", "one", 2.0)


def test_a_figure_stands_beside_its_peer_also_where_neither_broke_a_promise() -> None:
    assert Figure("took", 1.0, "s", "one", 2.0, Peer("etcd", 4.0)).beside() == "0.25 × etcd (4 s)"
    assert (
        Figure("lost", 0.0, "nodes", "of 20", 1.0, Peer("etcd", 0.0), counted=True).beside() == "beside etcd (0 nodes)"
    )


def test_a_run_that_is_aborted_after_a_good_figure_fails(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def measure(run: Run) -> None:
        run.figure(MET)
        raise NotMeasuredError("nobody leads")

    monkeypatch.setattr(machine, "QUIET_WINDOW_S", 0.0)
    assert main(Claim("half", "", measure, smoke=1, full=2), []) == FAILED
    assert "aborted: nobody leads" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("figures", "left_out", "pressure", "small", "full"),
    [
        ([MET], [], 0.9, 0, 0),
        ([MET, OVER], [], 0.0, FAILED, FAILED),
        ([MET, OVER], [], 0.9, 0, UNDECIDED),
        ([MET], ["no peer"], 0.0, 0, UNDECIDED),
        ([], [], 0.0, FAILED, FAILED),
    ],
)
def test_a_full_run_has_to_decide_everything(
    figures: list[Figure], left_out: list[str], pressure: float, small: int, full: int
) -> None:
    report = Report("claim", machine.this_machine(), 1, figures, left_out, pressure_before=pressure)
    assert (report.status(is_full=False), report.status(is_full=True)) == (small, full)


def test_a_host_that_takes_the_processors_away_makes_a_machine_busy(tmp_path: Path) -> None:
    (stat := tmp_path / "stat").write_text("cpu  50 0 10 15 1 0 4 20 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n")
    assert machine.cpu_ticks(stat) == (20, 100)
    assert machine.cpu_ticks(tmp_path / "none") == (0, 0)
    report = Report("claim", machine.this_machine(), 1, [OVER], [], pressure_before=0.0, stolen=0.2)
    assert report.status(is_full=True) == UNDECIDED


def test_the_build_of_the_interpreter_is_told_as_far_as_it_is_recorded() -> None:
    assert machine.build_of("'--enable-shared' '--enable-optimizations'", has_library=True) == "PGO build"
    assert machine.build_of("'--enable-shared'", has_library=True) == "no PGO"
    assert "not recorded" in machine.build_of("'--enable-shared'", has_library=False)
