"""The limits of PL/pgSQL, and the places where it deliberately differs from PostgreSQL."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError, SqlUnavailable
from query.execution.planning.plans import StalePlan
from query.plpgsql import results
from query.plpgsql.conditions import is_catchable
from query.plpgsql.parser import parse_body
from query.plpgsql.reader import NESTING_MAX
from query.plpgsql.tree import Header
from tests.conformance.test_plpgsql import our_outcomes


@pytest.mark.parametrize(
    ("body", "named"),
    [
        ("declare c cursor for select 1; begin end", "cursor"),
        ("declare c refcursor; begin end", "cursor"),
        ("begin if false then commit; end if; end", "COMMIT"),
        ("begin rollback; end", "ROLLBACK"),
        ("begin call p(); end", "CALL"),
        ("begin open c; end", "OPEN"),
        ("declare a int[]; begin a[1:2] := '{1,2}'; end", "slice"),
        ("declare a record; begin a.b.c := 1; end", "nested record"),
        ('declare a text collate "C"; begin end', "COLLATE"),
        ("#print_strict_params on begin end", "print_strict_params"),
    ],
)
def test_the_parser_refuses_by_name(body: str, named: str) -> None:
    with pytest.raises(SqlError, match=named) as raised:
        parse_body(body, Header())
    assert raised.value.sqlstate == "0A000"


def test_nesting_is_bounded(tmp_path: Path) -> None:
    blocks = [f"do $$ {'begin ' * depth} perform 1; {'end; ' * depth} $$" for depth in (NESTING_MAX, NESTING_MAX + 1)]
    deepest, too_deep = our_outcomes(tmp_path, blocks)
    assert deepest == (("DO", []), [])
    assert "54001" in str(too_deep)


def test_accumulated_results_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(results, "RESULT_BYTES_MAX", 1 << 20)
    body = "begin loop return next repeat('x', 9000); end loop; end"
    create = f"create function endless() returns setof text language plpgsql as $$ {body} $$"
    _, outcome = our_outcomes(tmp_path, [create, "select * from endless()"])
    assert "'54000', 'result of a set-returning function is larger than 1 MiB'" in str(outcome)


def test_an_unsupported_statement_fails_when_reached_and_others_does_not_hide_it(tmp_path: Path) -> None:
    unreached, hidden, named = our_outcomes(
        tmp_path,
        [
            "do $$ begin if false then create domain d as int; end if; end $$",
            "do $$ begin create domain d as int; exception when others then null; end $$",
            "do $$ begin create domain d as int; exception when feature_not_supported then null; end $$",
        ],
    )
    assert unreached == named == (("DO", []), [])
    assert "0A000" in str(hidden)


def test_no_handler_sees_a_retry_or_a_lost_connection() -> None:
    assert not is_catchable(StalePlan())
    assert not is_catchable(SqlUnavailable("53000", "no leader"))
    assert is_catchable(SqlError("40P01", "deadlock detected"))
