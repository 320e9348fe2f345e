"""The page of measurements: sections are replaced one by one, in a fixed order, and failures are written down."""

from __future__ import annotations

from pathlib import Path

from bench.claims import CLAIMS
from bench.soak import HEAD, Part, checkout_digest, merged, parts, resume, take

ORDER = ("first", "second", "third")


def section(name: str, text: str) -> str:
    return f"## {name}\n\n{text}\n\n```text\n# not a heading\n```\n\n"


def test_a_section_replaces_the_one_of_its_name_and_no_other() -> None:
    page = merged("", {name: section(name, "old") for name in ("third", "first")}, ORDER)
    page = merged(page, {"first": section("first", "new")}, ORDER)
    assert page == HEAD + "\n" + section("first", "new") + section("third", "old").rstrip("\n") + "\n"


def test_a_section_of_a_part_that_is_no_more_goes() -> None:
    page = merged("", {"first": section("first", "x"), "second": section("second", "y")}, ORDER)
    assert "## second" not in merged(page, {}, ("first",))


def test_every_claim_and_every_run_of_the_simulator_is_a_part() -> None:
    names = [part.name for part in parts(smoke=False)]
    simulated = ["sim.run", "sim.files", "sim.tables", "sim.hunt", "sim.effects", "sim.branches"]
    simulated += ["sim.cut_graphs", "sim.collecting"]
    answers = ["sql.sqllogictest", "sql.generated", "sql.generated_sessions", "sql.regression_statements"]
    answers += ["sql.function_calls", "sql.listed", "sql.clients.suites", "sql.conversations"]
    assert names == [*simulated, "sim.upgrading", "fuzz", *answers, *CLAIMS]
    assert [part.name for part in parts(smoke=True)] == names


def test_a_part_that_fails_is_written_down_as_it_ended() -> None:
    text, status = take(Part("broken", ("-c", "print('half'); raise SystemExit(3)"), "Breaks."))
    assert status == 3
    assert "It ended with status 3." in text
    assert "half" in text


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


def test_documents_and_bytecode_are_no_change_of_the_code(tmp_path: Path) -> None:
    before = checkout_digest(tmp_path)
    for name, counts in (("docs/measurements.md", False), ("mesh/__pycache__/a.pyc", False), ("mesh/http/a.py", True)):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("new")
        assert (checkout_digest(tmp_path) != before) == counts
