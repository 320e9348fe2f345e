"""A statement may be long, and deep: whoever sends it waits for it, and nobody else."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from query.errors import SqlError
from query.parse.reader import DEPTH_MAX
from query.parse.statement import Statements, parse
from query.parse.tokens import Token, tokens_of
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore


async def test_others_are_answered_while_a_long_statement_is_understood(tmp_path: Path) -> None:
    sessions = Sessions(StandaloneStore(tmp_path))
    answered: list[str] = []

    async def ask(name: str, text: str) -> None:
        session = await sessions.begin("freecloud", "freecloud", {})
        for statement in await session.split(text):
            execution = await session.execute(await session.prepare(statement, ()), ())
            await execution.fetch(1)
        answered.append(name)
        await session.close()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask, "long", f"select 1 where 1 in ({', '.join(map(str, range(9_000)))})")
        nursery.start_soon(ask, "short", "select 2")
    assert answered == ["short", "long"]


def test_brackets_without_end_are_refused_after_a_few_of_them() -> None:
    looks = 0

    class Counted(Statements):
        def ahead(self, count: int = 1) -> Token:
            nonlocal looks
            looks += 1
            return super().ahead(count)

    text = f"select {'(' * 5_000}1{')' * 5_000}"
    with pytest.raises(SqlError) as refused:
        Counted(text, tokens_of(text)).statement()
    assert refused.value.sqlstate == "54001"
    assert looks < DEPTH_MAX * (DEPTH_MAX + 10)


def test_a_statement_of_too_many_words_is_refused_before_it_is_understood() -> None:
    with pytest.raises(SqlError, match="more than") as refused:
        parse("select 1" + "+1" * 125_000)
    assert refused.value.sqlstate == "54001"


@pytest.mark.nightly
async def test_a_mebibyte_of_values_is_inserted(tmp_path: Path) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    rows = ", ".join(f"({number}, 'name {number:>10}', 1)" for number in range(34_000))
    assert 1_000_000 < len(rows) < 1 << 20
    for text in ("create table t (id int, name text, v int)", f"insert into t values {rows}"):
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
    assert execution.tag == "INSERT 0 34000"
    await session.close()


def test_values_have_an_end_too_and_what_lies_behind_it_is_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("query.parse.statement.TOKENS_MAX", 4)
    monkeypatch.setattr("query.parse.statement.VALUES_TOKENS_MAX", 8)
    assert parse("values (1), (2)") is not None
    with pytest.raises(SqlError, match="more than 8"):
        parse("values (1), (2), ('without an end")
