"""Events as lines, and the file that they go to."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from daemon.local.events import EventLog
from daemon.local.log import FILE_BYTES_MAX, STDERR, Journal


@pytest.fixture
def stderr_to(capfd: pytest.CaptureFixture[str]) -> Iterator[Callable[[int], None]]:
    """Let this process' own stderr go elsewhere for the length of a test."""
    kept = os.dup(STDERR)

    def redirect(descriptor: int) -> None:
        os.dup2(descriptor, STDERR)
        os.close(descriptor)

    with capfd.disabled():
        yield redirect
        os.dup2(kept, STDERR)
        os.close(kept)


async def test_what_happened_before_and_since_is_told_once_and_no_name_commands_the_terminal(
    tmp_path: Path, stderr_to: Callable[[int], None]
) -> None:
    reader, writer = os.pipe()
    stderr_to(writer)
    events = EventLog(lambda: 1_000)
    events.add("node.alive", "early")
    with os.fdopen(reader) as told:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Journal(events, tmp_path / "daemon.log").run)
            lines = [await trio.to_thread.run_sync(told.readline)]
            events.add("node.alive", "\x1b[31mred")
            events.add("node.alive", "late")
            lines += [await trio.to_thread.run_sync(told.readline) for _ in range(2)]
            nursery.cancel_scope.cancel()
    assert lines == [f"1970-01-01T00:00:01Z node.alive         {text}\n" for text in ("early", "\\x1b[31mred", "late")]


async def test_no_number_of_listeners_ends_another_one() -> None:
    """Once the sixty-fifth closed the first: whoever could read could stop the owner from following."""
    events = EventLog(lambda: 0)
    with ExitStack() as stack:
        first, *_ = [stack.enter_context(events.listen()) for _ in range(100)]
        events.add("node.alive", "news")
        assert (await anext(first)).text == "news"


def test_a_file_that_is_full_makes_way_and_a_file_of_another_s_choice_does_not(
    tmp_path: Path, stderr_to: Callable[[int], None]
) -> None:
    log, other = tmp_path / "daemon.log", tmp_path / "other"
    for path in (log, other):
        path.write_bytes(b"x" * FILE_BYTES_MAX)
        stderr_to(os.open(path, os.O_WRONLY | os.O_APPEND))
        Journal(EventLog(lambda: 0), log)._write_now("news\n")
    assert log.read_text() == "news\n"
    assert log.with_suffix(".log.1").stat().st_size == FILE_BYTES_MAX
    assert other.stat().st_size == FILE_BYTES_MAX + 5


def test_a_file_of_another_s_choice_is_written_to_though_there_is_none_of_ours(
    tmp_path: Path, stderr_to: Callable[[int], None]
) -> None:
    """As of `freecloud up 2>> FILE`, or of a service manager that keeps what it says."""
    other = tmp_path / "other"
    other.write_bytes(b"x" * FILE_BYTES_MAX)
    stderr_to(os.open(other, os.O_WRONLY | os.O_APPEND))
    Journal(EventLog(lambda: 0), tmp_path / "daemon.log")._write_now("news\n")
    assert other.stat().st_size == FILE_BYTES_MAX + 5
