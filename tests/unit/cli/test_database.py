"""`freecloud db`: when a statement is whole, how results look, and where a mistake is."""

from __future__ import annotations

import pytest

from cli.db.result_table import ROWS_MEASURED, ResultTable
from cli.db.sql_shell import is_complete
from cli.db.statements import mistake_in
from cli.main import parser_of, run
from daemon.client import problem_to_error
from daemon.documents.database import QueryResult
from mesh.errors import UnreachableError


@pytest.mark.parametrize(
    ("text", "is_whole"),
    [
        ("SELECT 1;", True),
        ("SELECT 1; -- one", True),
        ("SELECT 1", False),
        ("SELECT ';", False),
        ("SELECT 'it''s';", True),
        ('SELECT "a;', False),
        ("SELECT 1 /* ;", False),
        ("SELECT $x$ ' ; $x$;", True),
        ("SELECT $x$ ;", False),
        ("SELECT $1;", True),
        ("-- don't\nSELECT 1;", True),
        ("", False),
        (r"SELECT E'it\'s';", True),
        ("DELETE FROM t /* /* */ ;", False),
    ],
)
def test_a_statement_is_asked_when_its_semicolon_is_no_part_of_a_string(text: str, is_whole: bool) -> None:
    assert is_complete(text) == is_whole


def result(*rows: list[str | int | float | bool | None], tag: str | None = "SELECT", first: bool = True) -> QueryResult:
    columns = [{"name": name, "type": "text"} for name in "ab"] if first else None
    return {"columns": columns, "rows": list(rows), "tag": tag, "notices": []}  # type: ignore[typeddict-item]


def test_values_stand_below_their_names(capsys: pytest.CaptureFixture[str]) -> None:
    ResultTable().take(result(["long one", None], [True, "x\ny"]))
    assert capsys.readouterr().out == "a         b\nlong one  NULL\ntrue      x\\ny\n"


def test_rows_are_shown_before_the_last_one_has_come(capsys: pytest.CaptureFixture[str]) -> None:
    table = ResultTable()
    table.take(result(*[[1, 2]] * ROWS_MEASURED, tag=None))
    assert capsys.readouterr().out.count("\n") == ROWS_MEASURED + 1
    table.take(result([3, 4], first=False))
    assert capsys.readouterr().out == "3  4\n"


def test_lines_of_copy_are_printed_as_they_are_and_each_result_counts_its_own(
    capsys: pytest.CaptureFixture[str],
) -> None:
    table = ResultTable()
    table.take(result(["1\tAda"], tag="COPY 1", first=False))
    table.take(result([3, 4]))
    assert capsys.readouterr().out == "1\tAda\na  b\n3  4\n"
    table.take(result(tag="DELETE 1", first=False))
    assert table.rows == 0


def test_sql_that_begins_with_a_comment_is_no_flag() -> None:
    assert parser_of("db").parse(["query", "-- one\nSELECT 1"]).sql == "-- one\nSELECT 1"


def test_a_mistake_is_shown_where_it_is() -> None:
    error = problem_to_error({"code": "sql.42601", "kind": "refused", "title": "syntax error", "position": 16})
    assert mistake_in("SELECT 1,\n  2 + FORM", error) == "line 2:   2 + FORM\n             ^"
    assert mistake_in("SELECT 1", problem_to_error({"title": "another"})) == ""


def test_the_mark_allows_for_escaped_and_wide_characters() -> None:
    error = problem_to_error({"title": "syntax error", "position": 6})
    assert mistake_in("'\x1b上' FORM\r\n", error) == "line 1: '\\x1b上' FORM\n" + " " * 17 + "^"


def test_values_may_follow_a_flag() -> None:
    assert parser_of("db").parse(["query", "SELECT $1", "--csv", "5"]).parameters == ["5"]
    assert parser_of("db").parse(["query", "SELECT 1", "--csv"]).parameters == []


def test_a_local_command_warns_that_it_ignores_the_remote_node(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setenv("FREECLOUD_NODE", "https://127.0.0.1:1")
    with pytest.raises(UnreachableError):
        run(["db", "backup", str(tmp_path / "dump.sql"), "--home", str(tmp_path)])
    assert "ignores FREECLOUD_NODE" in capsys.readouterr().err
