"""Which log lines a deploy shows. The source of the logs is a double."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from consensus.ledger.records import Assignment
from daemon.api.services import Services
from daemon.deploys.steps.output import (
    LINE_CHARACTERS_MAX,
    OUTPUT_CHARACTERS_MAX,
    OutputRelay,
    error_line,
    last_error,
    with_full_cause,
)
from daemon.deploys.views.logs import own_lines
from mesh.errors import FailedError
from mesh.names import NodeId
from scheduler.agent.diagnosis import explain_error
from scheduler.app_logs import NodeLogs
from scheduler.runtimes.logs import BUILD_DONE, BUILD_STOPPED, first_note
from scheduler.runtimes.messages import BUILD_FAILED, LogLine, LogLines

NODE = NodeId("a" * 52)
PLACED = Assignment("web-1", "web", 1, NODE, 7, 1000, "")
FIRST = LogLine(0, "freecloud", first_note(1, 7), False)


def line(text: str, stream: str = "stdout", at_ms: int = 0) -> LogLine:
    return LogLine(at_ms, stream, text, False)


async def relayed(*pieces: list[LogLine]) -> list[str]:
    @asynccontextmanager
    async def gather(*arguments: object, deadline: float) -> AsyncIterator[trio.MemoryReceiveChannel[NodeLogs]]:
        send, receive = trio.open_memory_channel[NodeLogs](len(pieces))
        for lines in pieces:
            send.send_nowait(NodeLogs(NODE, LogLines("web-1", tuple(lines), False), None))
        yield receive

    shown: list[str] = []

    async def show(lines: list[str]) -> None:
        shown.extend(lines)

    services = cast(Services, cast(Any, SimpleNamespace(logs=SimpleNamespace(gather=gather))))
    async with trio.open_nursery() as nursery:
        relay = OutputRelay(services, "web", nursery, show)
        relay.follow(NODE, "web-1", after=FIRST.text)
        relay.follow(NODE, "web-1", after=FIRST.text)
        await relay.drain()
    return shown


async def test_only_this_replicas_build_is_relayed_and_as_plain_text() -> None:
    old = [line("an earlier app"), line(BUILD_DONE, "freecloud"), line(FIRST.text)]
    build = [line("\x1b[32mdone\x1b[0m"), line("10%\r100%\r"), line("\x1b]0;title\x07"), line(BUILD_DONE)]
    shown = await relayed(old, [FIRST], build, [line(BUILD_DONE, "freecloud"), line("GET /")])
    assert shown == ["done", "100%", "\\x1b]0;title\\x07", BUILD_DONE]


async def test_relayed_output_is_bounded() -> None:
    shown = await relayed([FIRST], *[[line("x" * 5000)] * 100] * 20)
    assert max(map(len, shown)) == LINE_CHARACTERS_MAX + len("...")
    assert sum(map(len, shown[:-1])) <= OUTPUT_CHARACTERS_MAX
    assert shown[-1] == "(more output follows in `freecloud apps logs web`)"


def test_the_first_note_separates_apps_of_the_same_name_whatever_the_clocks_say() -> None:
    own = line("new", at_ms=5)
    assert own_lines([line("old", at_ms=2000), FIRST, own], PLACED, is_full=False) == [own]


def test_without_the_note_the_times_decide() -> None:
    old, new = line("old", at_ms=999), line("new", at_ms=1000)
    assert own_lines([old, new], PLACED, is_full=True) == [new]
    assert own_lines([old], PLACED, is_full=False) == []


@pytest.mark.parametrize(
    ("log", "error"),
    [
        (["KeyError: 'KEY'", "[1] [ERROR] Shutting down", "gunicorn.errors.HaltServer: <HaltServer>"], 0),
        (["TypeError: x is not a function", "    at main (a.js:1)", "Node.js v20.1.0"], 0),
        (['npm error Missing script: "start"', "npm error", "npm error To see a list of scripts, run:"], 0),
        (["SystemCheckError: System check identified some issues:", "ERRORS:", "?: (urls.E004) Invalid pattern"], 2),
        (["starting", "boom: no database", ""], 1),
    ],
)
def test_the_error_line_is_found_among_the_noise(log: list[str], error: int) -> None:
    lines = [*(line(text, "stderr") for text in log), line("ended: exit status 1 (exited)", "freecloud")]
    assert error_line(lines) == log[error]


def test_the_error_line_is_that_of_the_last_run_that_ended() -> None:
    started, ended = line("started, pid 1", "freecloud"), line("ended: exit status 1", "freecloud")
    build, run = [line("Error: an optional step failed")], [line("boom", "stderr"), line("npm notice", "stderr")]
    assert error_line([*build, started, *run, ended, started, line("loading", "stderr")]) == "boom"
    stopped = line("ended: exit status 143 (stopped)", "freecloud")
    assert error_line([started, *run, ended, started, stopped]) == "boom"


@pytest.mark.parametrize(
    "error", ["", "KeyError: 'KEY'", "level=error msg=down", '{"level":"error"}', "web.go:9 [E] no", "[error] 7#7: no"]
)
def test_a_failed_front_page_quotes_an_error_and_no_other_line_of_the_running_app(error: str) -> None:
    ready = 'level=info msg="Server is ready"'
    log = [line(error, "stderr"), line(ready, "stderr")]
    assert last_error("release 2 failed: the front page returns 500", log) == error
    assert last_error("release 2 failed: exit status 1", log[1:]) == ready
    assert last_error("release 2 failed: out of memory", log) == ""


def test_a_long_cause_of_a_failed_build_is_shown_whole() -> None:
    error = FailedError(f"install failed: {'conflict ' * 20}found", code=BUILD_FAILED)
    reason = f"release 1 failed: {explain_error(error).text} (web-1 on n1)"
    assert reason.endswith("... (web-1 on n1)")
    log = [line(f"{BUILD_STOPPED}{error}", "freecloud")] * 2
    assert with_full_cause(reason, log) == f"release 1 failed: {error} (web-1 on n1)"
