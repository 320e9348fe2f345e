"""However large its input is, a statement runs only a bounded amount of Python between two safe points."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from query.context import interrupts
from query.execution.reading.sqlite_errors import translated
from query.functions.all import find
from query.resolution import tables
from query.session.session import SqlSession
from query.values import unicode14
from tests.unit.query.clients import refusal, say, sessions_at

SIZE = 800
REPEATS_MAX = 700
"""How often one source line may run between two safe points."""

FOLDERS = ("/query/functions/", "/query/values/", "/query/emit/", "/query/execution/")

LARGE = {
    "text": (f"repeat('é a,', {SIZE})", f"repeat('9', {SIZE})"),
    "bytea": (f"repeat('é', {SIZE})::bytea",),
    "_text": (f"array_fill('a b'::text, ARRAY[{2 * SIZE}])",),
    "json": (
        f"(SELECT json_agg(g + 0.5) FROM generate_series(1, {SIZE}) g)",
        f"(SELECT json_object_agg(g, g) FROM generate_series(1, {SIZE}) g)",
    ),
}
LARGE["jsonb"] = tuple(f"{each}::jsonb" for each in LARGE["json"])
SMALL = {
    "text": "'a'",
    "bytea": "'a'",
    "_text": "'{1}'",
    "json": "'1'",
    "jsonb": "'[1]'",
    "int4": "1",
    "bool": "true",
    "numeric": "1",
    "timestamptz": "'2020-01-01'",
    "jsonpath": "'$.** ? (@ > 1)'",
}
CONCRETE = dict.fromkeys(("anyarray", "anycompatiblearray", "any"), "_text") | dict.fromkeys(
    ("anyelement", "anycompatible"), "text"
)

STATEMENTS = (
    "SELECT text_0 ~ '(é|a)+x', regexp_replace(text_0, '(a|a,)(,?)', '\\1', 'g'), initcap(text_0) FROM large",
    "SELECT _text_0::text::text[], to_jsonb(_text_0), 'x' = ANY (_text_0), _text_0 @> _text_0 FROM large",
    "SELECT jsonb_0 = jsonb_0, jsonb_0 @> '[0]', jsonb_1::text::jsonb, jsonb_0::text::json FROM large ORDER BY jsonb_1",
    "SELECT decode(encode(bytea_0, 'escape'), 'escape'), ROW(text_0, _text_0)::text FROM large",
    "SELECT ('$' || repeat('.a', length(text_1)))::jsonpath, repeat('1 day ', length(text_1))::interval FROM large",
    f"SELECT sum(sqrt(g::numeric)), jsonb_agg(g), jsonb_object_agg(g, g), array_agg(ARRAY[g]) "
    f"FROM generate_series(1, {SIZE}) g",
    f"SELECT mode() WITHIN GROUP (ORDER BY g), string_agg(g::text, ',' ORDER BY g) FROM generate_series(1, {SIZE}) g",
    f"SELECT sum(g::numeric) OVER (ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) "
    f"FROM generate_series(1, {SIZE}) g LIMIT 2",
)


class Gaps:
    """Traces the jobs of all statements, and collects the lines that repeat too often without a safe point."""

    def __init__(self) -> None:
        self.lines: dict[str, str] = {}
        self._text = ""
        self._counts: Counter[tuple[str, int]] = Counter()

    def run(self, job: Callable[[], object]) -> object:
        self._counts.clear()
        sys.settrace(self._trace)
        try:
            return translated(job)
        finally:
            sys.settrace(None)

    def _trace(self, frame: FrameType, event: str, _argument: object) -> Any:
        if frame.f_code is interrupts.check.__code__:
            self._counts.clear()
            return None
        if not any(folder in frame.f_code.co_filename for folder in FOLDERS):
            return None
        if event == "line":
            line = frame.f_code.co_filename, frame.f_lineno
            self._counts[line] += 1
            if self._counts[line] > REPEATS_MAX:
                self.lines.setdefault(f"{line[0]}:{line[1]}", self._text)
                self._counts.clear()
        return self._trace

    async def measure(self, session: SqlSession, text: str) -> str:
        """Return the statement's SQLSTATE."""
        self._text = text
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("query.execution.runner.translated", self.run)
            return await refusal(session, text)


async def with_large_values(folder: Path) -> SqlSession:
    unicode14.is_stable("é")  # the first call reads a table of fixed size, which must not count as a statement's work
    (session,) = await sessions_at(folder, 1)
    columns = (f"{value} AS {type_}_{number}" for type_ in LARGE for number, value in enumerate(LARGE[type_]))
    await say(session, f"CREATE TABLE large AS SELECT {', '.join(columns)}")
    return session


def calls() -> Iterator[str]:
    """Call each built-in function with a large value as each of its arguments in turn."""
    for line in Path(tables.__file__).with_name("functions.tsv").read_text().splitlines():
        name, _, kind, takes, _, _, function, *_ = line.split("\t")
        types = [CONCRETE.get(each, each) for each in takes.replace(",", " ").split()]
        if kind != "f" or not SMALL.keys() >= set(types) or find(function) is None:
            continue
        for place, type_ in enumerate(types):
            for number in range(len(LARGE.get(type_, ()))):
                arguments = [f"{SMALL[each]}::{each}" for each in types]
                arguments[place] = f"{type_}_{number}"
                yield f'SELECT "{name}"({", ".join(arguments)}) FROM large LIMIT 1'


async def test_operators_casts_and_aggregates_have_safe_points(tmp_path: Path) -> None:
    session, gaps = await with_large_values(tmp_path), Gaps()
    for text in STATEMENTS:
        assert await gaps.measure(session, text) in ("", "22007"), text
    assert gaps.lines == {}


@pytest.mark.nightly
@pytest.mark.deadline(900)
async def test_every_function_has_safe_points(tmp_path: Path) -> None:
    session, gaps = await with_large_values(tmp_path), Gaps()
    states = Counter([await gaps.measure(session, text) for text in calls()])
    assert gaps.lines == {}
    assert states[""] > 500
