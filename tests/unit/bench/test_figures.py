"""The command that writes the manual's figures: its formats, its refusals, and resuming. The reports are made up."""

from __future__ import annotations

import json
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from bench.figures import command
from bench.figures.page import BEGIN, END, PAGE, PLACEHOLDER, README, TEMPLATES, conditions, fill, quantity
from bench.figures.plan import BENCHMARKS, Size
from bench.figures.results import FiguresError, Result, check_together, load
from bench.harness import Figure, Peer, Report
from bench.machine import ROOT, Machine
from tests.unit.test_docs import resolves

MACHINE = Machine("0123456789", "Example CPU", 2, 8192, "6.1", "3.11.2", "2027-01-04 10:00 UTC")
SIZES = {each.name: each.published for each in BENCHMARKS}


def result(*figures: Figure, name: str = "sql", **machine: object) -> Result:
    return Result(name, replace(MACHINE, **machine), Size(3), {each.name: each for each in figures}, is_busy=False)


def commit(repository: Path, *files: str) -> str:
    for name in files:
        (path := repository / name).parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.write("more\n")
    git = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in (["init"], ["add", "."], ["commit", "-m", "change"], ["rev-parse", "--short=10", "HEAD"]):
        done = subprocess.run([*git, *words], cwd=repository, check=True, capture_output=True, text=True)
    return done.stdout.strip()


def report_of(name: str, machine: Machine) -> Report:
    """Make up a report with every figure that the templates take from this benchmark."""
    text = "".join(path.read_text() for path in TEMPLATES.values())
    wanted = {found["name"] for found in PLACEHOLDER.finditer(text) if found["run"] == name and found["name"]}
    figures = [Figure(each.replace("*", "all requests"), 52.56, "min", "of 3", peer=Peer("peer", 2)) for each in wanted]
    size = SIZES[name]
    return Report(name, machine, size.count, figures, pressure_before=0.0, only=size.parts)


def store(checkout: Path, report: Report) -> None:
    (checkout / command.RESULTS / f"{report.claim}.json").write_text(json.dumps(report.document()))


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository without benchmarks, with a current report of each."""
    (tmp_path / README).write_text(f"before\n{BEGIN}old\n{END}after\n")
    machine = replace(MACHINE, commit=commit(tmp_path, "mesh/a.py"))
    monkeypatch.setattr(command, "ROOT", tmp_path)
    monkeypatch.setattr(command, "this_machine", lambda: machine)
    monkeypatch.setattr(command, "has_ordinary_priority", lambda: True)
    (tmp_path / command.RESULTS).mkdir(parents=True)
    for name in SIZES:
        store(tmp_path, report_of(name, machine))
    return tmp_path


def fake_benchmark(checkout: Path, report: Report) -> None:
    """Put a double of the benchmark into the checkout. It writes this report and exits as for a missed target."""
    (checkout / "bench" / "__init__.py").touch()
    script = f"import sys, pathlib\npathlib.Path(sys.argv[-1][7:]).write_text({json.dumps(report.document())!r})\n"
    (checkout / "bench" / f"{report.claim}.py").write_text(script + "sys.exit(1)\n")


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [
        (21869.4, "a second", "21,869/s"),
        (0.07049, "s", "0.0705 s"),
        (1.5, "s", "1.50 s"),
        (99.96, "MB", "100 MB"),
        (0, "", "0"),
        (4.44, "% of a core", "4.44% of a core"),
        (93.49, "%", "93.4%"),
        (99.8999, "%", "99.899%"),
        (99.99999, "%", "99.999%"),
        (100, "%", "100%"),
    ],
)
def test_quantities(value: float, unit: str, text: str) -> None:
    assert quantity(value, unit) == text


def test_a_row_with_a_wildcard_is_repeated_for_each_matching_figure() -> None:
    figures = (
        Figure("reads: rate", 1200, "a second", "a | b", peer=Peer("PostgreSQL", 3400)),
        Figure("other", 1, "s", ""),
        Figure("writes: rate", 5, "a second", "c", peer=Peer("PostgreSQL", 7)),
    )
    template = "| {{*}} | {{sql: *: rate}} | {{sql: *: rate @peer}} | {{sql: *: rate @basis}} |\n{{sql @command}}\n"
    assert fill(template, {"sql": result(*figures)}).splitlines() == [
        r"| Reads | 1,200/s | 3,400/s | a \| b |",
        "| Writes | 5/s | 7/s | c |",
        "`python -m bench.sql --count=3`",
    ]


@pytest.mark.parametrize("template", ["{{sql: writes}}", "{{sql: reads @peer}}", "{{sql: *: rate}}"])
def test_a_missing_figure_or_peer_is_refused(template: str) -> None:
    reads = Figure("reads", 1, "s", "", peer=Peer("PostgreSQL", reason="not installed"))
    with pytest.raises(FiguresError, match=r"bench\.sql"):
        fill(template, {"sql": result(reads)})


def test_the_largest_of_equally_named_figures_counts(tmp_path: Path) -> None:
    report = Report("year", MACHINE, 1, [Figure("reboots", seconds, "s", "") for seconds in (3, 40, 5)])
    (tmp_path / "year.json").write_text(json.dumps(report.document()))
    assert load(tmp_path / "year.json").figures["reboots"].value == 40


def test_the_conditions_name_every_commit_and_busy_run() -> None:
    later = replace(result(name="http", commit="abcdef", date="2027-01-05 09:00 UTC"), is_busy=True)
    text = conditions({"http": later, "sql": result()})
    assert text.startswith("Measured at commit 0123456789 (2027-01-04 to 2027-01-05)")
    assert "ran at abcdef" in text and text.endswith("other load around `bench.http`.")


@pytest.mark.integration
def test_commits_count_as_one_only_if_they_differ_in_docs_and_tests(tmp_path: Path) -> None:
    first = result(commit=commit(tmp_path, "mesh/a.py"))
    harmless = commit(tmp_path, "README.md", "docs/README.md", "tests/test_a.py", "bench/figures/readme.md")
    check_together([first, result(commit=harmless)], tmp_path)
    for other, reason in (
        (result(commit=commit(tmp_path, "examples/a/README.md")), "differ in examples/a/README.md"),
        (result(commit=commit(tmp_path, "bench/sql.py")), "differ in bench/sql.py and 1 more"),
        (result(commit=f"{harmless}+"), "uncommitted changes"),
        (result(commit="unknown"), "cannot compare"),
        (result(commit=harmless, cpu="Other CPU"), "machines differ"),
    ):
        with pytest.raises(FiguresError, match=reason):
            check_together([first, other], tmp_path)


@pytest.mark.integration
def test_current_reports_are_written_without_a_run(checkout: Path) -> None:
    assert command.main([]) == 0
    page, readme = ((checkout / name).read_text() for name in (PAGE, README))
    assert f"commit {command.this_machine().commit}" in page
    assert readme.startswith(f"before\n{BEGIN}") and readme.endswith(f"{END}after\n") and "old\n" not in readme
    assert "| 99.99%; 99.99% |" in readme
    assert "{{" not in page + readme
    assert not list(checkout.rglob("*.log"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"count": 1}, "--count=1"),
        ({"aborted": "no leader"}, "aborted: no leader"),
        ({"figures": []}, "did not report"),
        ({"machine": replace(MACHINE, cores=16)}, "machines differ"),
    ],
)
def test_an_unusable_report_is_refused_and_then_measured_again(
    checkout: Path, capsys: pytest.CaptureFixture[str], changes: dict[str, object], reason: str
) -> None:
    good = report_of("sql", command.this_machine())
    store(checkout, replace(good, **changes))
    assert command.main(["--write"]) == 1
    assert reason in capsys.readouterr().err
    assert not (checkout / PAGE).exists() and "old\n" in (checkout / README).read_text()
    fake_benchmark(checkout, good)
    assert command.main([]) == 0
    assert [path.name for path in checkout.rglob("*.log")] == ["sql.log"]
    assert (checkout / PAGE).exists()


@pytest.mark.integration
def test_the_page_names_an_aborted_report_that_was_accepted(checkout: Path) -> None:
    report = report_of("sql", command.this_machine())
    store(checkout, replace(report, aborted="no leader", not_measured=["it lacks the join"]))
    assert command.main(["--write", "--accept-aborted"]) == 0
    assert "A step of `bench.sql` failed; it lacks the join." in (checkout / PAGE).read_text()


@pytest.mark.integration
def test_a_failed_run_keeps_the_earlier_report(checkout: Path) -> None:
    fake_benchmark(checkout, replace(report_of("sql", command.this_machine()), aborted="no leader"))
    assert command.main(["--only", "sql", "--again"]) == 1
    assert command.main(["--write"]) == 0


def test_small_sizes_cannot_replace_the_manuals_figures(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        command.main(["--small", "--write"])
    assert "--small needs --output" in capsys.readouterr().err


def test_links_stay_valid_when_the_pages_are_written() -> None:
    template, page = (path.read_text() for path in (TEMPLATES[PAGE], ROOT / PAGE))
    assert re.findall(r"(?m)^#+ .*", template) == re.findall(r"(?m)^#+ .*", page)
    assert BEGIN in (readme := (ROOT / README).read_text()) and END in readme
    for name, path in TEMPLATES.items():
        assert not [link for link in re.findall(r"\]\((\S+?)\)", path.read_text()) if not resolves(ROOT / name, link)]
