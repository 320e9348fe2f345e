"""A statement that spends its time in one call of a Python function can be ended like any other."""

from __future__ import annotations

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from types import ModuleType

import apsw
import pytest
import trio

from bench.sql_hostile import STATEMENTS
from query.context.interrupts import CpuBudget, CpuBudgetExceeded, call_briefly, run_until
from query.errors import SqlError
from query.execution.fairness import PASSES, SlowStatements, spare_a_processor
from query.execution.planning.plans import SHORT_TEXT, understand
from query.execution.runner import NeedsWorker, Runner
from query.functions.regular_expressions import matches
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore

LONG = "select regexp_count(repeat('a', 60000000), 'a')"
"""Many minutes in one call."""


async def ask(session: SqlSession, text: str) -> object:
    execution = await session.execute(await session.prepare(text, ()), ())
    return (await execution.fetch(1))[0][0]


async def test_a_function_that_takes_long_keeps_nobody_waiting_and_ends_in_time(tmp_path: Path) -> None:
    sessions = Sessions(StandaloneStore(tmp_path))
    patient = await sessions.begin("freecloud", "freecloud", {})
    busy = await sessions.begin("freecloud", "freecloud", {})
    async with trio.open_nursery() as nursery:

        async def compute() -> None:
            with pytest.raises(SqlError, match="canceling statement due to user request"):
                await ask(busy, LONG)
            busy.fail()

        nursery.start_soon(compute)
        with trio.fail_after(60):
            await trio.sleep(0.05)
            assert await ask(patient, "select 1") == 1
            busy.cancel()
    assert await ask(busy, "select 2") == 2
    await ask_nothing(busy, "set statement_timeout = '50ms'")
    with pytest.raises(SqlError, match="canceling statement due to statement timeout"):
        await ask(busy, LONG)
    busy.fail()
    assert await ask(busy, "select 3") == 3


async def ask_nothing(session: SqlSession, text: str) -> None:
    await session.execute(await session.prepare(text, ()), ())


class Clocks:
    """They go on when they are told to."""

    def __init__(self) -> None:
        self.passed_s = self.used_s = 0.0

    def monotonic(self) -> float:
        return self.passed_s

    def thread_time(self) -> float:
        return self.used_s


@pytest.fixture
def clocks(monkeypatch: pytest.MonkeyPatch) -> Clocks:
    made = Clocks()
    monkeypatch.setattr("query.execution.runner.time", made)
    return made


@pytest.mark.parametrize(("stops", "used_s", "is_long"), [(1, 0.0, False), (2, 0.0, True), (1, 1.0, True)])
async def test_a_statement_is_not_long_because_the_process_stood_still_once(
    clocks: Clocks, stops: int, used_s: float, is_long: bool
) -> None:
    turns = SlowStatements()
    runner = Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), turns)

    def job() -> None:
        if clocks.passed_s < stops:
            clocks.passed_s, clocks.used_s = clocks.passed_s + 1, clocks.used_s + used_s
            raise apsw.InterruptError

    runner.begin_statement(7)
    runner.may_leave = lambda: True
    with pytest.raises(NeedsWorker) if is_long else nullcontext():
        await runner.run(job)
    assert turns.gives(7) is not is_long


async def test_a_statement_is_not_long_because_it_imported_a_module(
    clocks: Clocks, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns = SlowStatements()
    runner = Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), turns)

    def job() -> None:
        if "a_function_family" not in sys.modules:
            monkeypatch.setitem(sys.modules, "a_function_family", ModuleType("a_function_family"))
            clocks.passed_s, clocks.used_s = clocks.passed_s + 1, clocks.used_s + 1
            raise apsw.InterruptError

    runner.begin_statement(7)
    runner.may_leave = lambda: True
    await runner.run(job)
    assert turns.gives(7)


@pytest.mark.parametrize("used_s", [0.0, 1.0])
async def test_a_statement_comes_back_to_the_loop_if_its_thread_has_only_waited(clocks: Clocks, used_s: float) -> None:
    turns = SlowStatements()
    runner = Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), turns)

    def job() -> None:
        clocks.passed_s, clocks.used_s = clocks.passed_s + 1, clocks.used_s + used_s

    turns.was_long(7)
    for _ in range(PASSES + 1):
        runner.begin_statement(7)
        runner.may_leave = lambda: False
        await runner.run(job)
    assert runner.was_aside is bool(used_s)


@pytest.mark.usefixtures("clocks")
async def test_a_statement_that_was_too_long_is_not_tried_on_the_loop_again_and_again() -> None:
    turns, at = SlowStatements(), []
    runner = Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), turns)

    def job() -> None:
        at.append(threading.current_thread() is threading.main_thread())
        if at[-1]:
            raise apsw.InterruptError

    for _ in range(PASSES + 1):
        runner.begin_statement(7)
        await runner.run(job)
    assert at == [True] + [False] * (PASSES + 1)
    await runner.run(job)
    assert at[-2:] == [True, False]
    runner.begin_statement(8)
    await runner.run(job)
    assert at[-2:] == [True, False]


def test_who_computes_for_long_leaves_one_processor_to_others_but_not_the_last() -> None:
    def left() -> int:
        spare_a_processor()
        return len(os.sched_getaffinity(0))

    count = len(os.sched_getaffinity(0))
    with ThreadPoolExecutor(1) as thread:
        assert [thread.submit(left).result() for _ in range(count)] == [*range(count - 1, 0, -1), 1]


async def test_a_slow_call_of_constants_is_left_to_the_execution(tmp_path: Path) -> None:
    sessions = Sessions(StandaloneStore(tmp_path))
    session = await sessions.begin("freecloud", "freecloud", {})
    assert await ask(session, r"select length(regexp_replace(repeat('ab', 5000), '(a|ab)(b?)', '\1.', 'g'))") == 15_000
    await ask_nothing(session, "set statement_timeout = '10s'")
    await session.prepare(STATEMENTS["groups"][0], ())  # minutes, if it were computed here
    await ask_nothing(session, "set statement_timeout = '1ms'")
    with pytest.raises(SqlError, match="canceling statement due to statement timeout"):
        await ask(session, STATEMENTS["groups"][0])


@pytest.mark.parametrize(
    "form",
    [
        "nullif({}, 3)",
        "(select nullif({}, 3))",
        "({} between 1 and 2)::int",
        "case {} when 1 then 1 when 2 then 3 end",
        "(1 / {} = 1 and 1 / x = 1)::int",
        "btint4cmp({}, 0)",
    ],
)
async def test_what_doubles_with_each_level_is_refused_before_it_is_large(tmp_path: Path, form: str) -> None:
    def nested(levels: int) -> str:
        return form.format(nested(levels - 1)) if levels else "x"

    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    assert await ask(session, f"select {nested(6)} from (values (1), (1)) v (x)") == 1
    with pytest.raises(SqlError, match="stack depth limit exceeded"):
        await ask(session, f"select {nested(20)} from (values (1), (1)) v (x)")


async def test_a_short_text_that_takes_long_is_understood_in_a_thread() -> None:
    def job() -> str:
        while threading.current_thread() is threading.main_thread():
            call_briefly(sum, (range(10_000),), 3600)
        return "aside"

    assert (
        await understand("", job, Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), SlowStatements()))
        == "aside"
    )


async def test_a_cancel_at_the_end_of_planning_in_a_thread_is_not_lost() -> None:
    runner = Runner(apsw.Connection(":memory:"), trio.CapacityLimiter(1), SlowStatements())
    with pytest.raises(SqlError, match="canceling statement due to user request"):
        await understand(" " * (SHORT_TEXT + 1), lambda: trio.from_thread.run_sync(runner.cancel), runner)


@pytest.mark.parametrize(
    ("text", "pattern"),
    [("a" * 10_000, "(a*){100}"), ("a" * 10_000, "." * 100), ("é", r"\w{1,41}"), ("a", "a{0,200}" * 21)],
    ids=["search", "simple search", "classes", "states"],
)
def test_much_work_of_re2_is_not_begun_on_the_loop_for_nothing_would_end_it(text: str, pattern: str) -> None:
    assert run_until(CpuBudget(3600), lambda: call_briefly(matches, ("é", r"\w+"), 3600)) == 1
    with pytest.raises(CpuBudgetExceeded):
        call_briefly(matches, (text, pattern), 3600)
    with pytest.raises(apsw.InterruptError):
        run_until(CpuBudget(3600), lambda: matches(text, pattern))
    with ThreadPoolExecutor(1) as thread:
        assert run_until(CpuBudget(3600), lambda: thread.submit(matches, text, pattern).result()) == 1


@pytest.mark.parametrize(
    ("text", "pattern"),
    [("a", "(a{100}){100}"), ("é", r"\w{0}" * 1000), ("a" * 2_000_000, "." * 600)],
    ids=["repetitions", "classes", "search"],
)
def test_too_much_work_of_re2_is_refused(text: str, pattern: str) -> None:
    with pytest.raises(SqlError, match=r"a regular expression.* not supported"):
        matches(text, pattern)


@pytest.mark.parametrize(
    "call",
    ["factorial(2000)", "sqrt(1e6000)", "gcd(1e6000, 7)", "exp(900.0)", "repeat('é', 30000) ILIKE repeat('%a', 50)"],
)
async def test_a_long_library_call_leaves_the_loop_before_it_begins(tmp_path: Path, call: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    session.state.tools.runner.turn_s = 3600
    assert await ask(session, f"select {call}") is not None
    assert session.state.tools.runner.was_aside


@pytest.mark.parametrize(("type_", "end"), [("numeric", "x"), ("float8", "x"), ("regclass", "")])
async def test_a_million_digits_are_refused_without_backtracking(tmp_path: Path, type_: str, end: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    with pytest.raises(SqlError, match=r"invalid input syntax|out of range"):
        await ask(session, f"select (repeat('1', 1000000) || '{end}')::{type_}")
