"""The logs that a deploy shows: build output as it is written, and the last lines of a release that failed."""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import NamedTuple

import trio

from consensus.ledger.records import Assignment
from daemon.deploys.components import AppComponents
from daemon.deploys.views.logs import LOG_LINES_MAX, replica_tails
from mesh.names import NodeId
from scheduler.builds.failed_line import failed_line
from scheduler.builds.output import Masker
from scheduler.runtimes.logs import BUILD_DONE, BUILD_STOPPED, RUN_ENDED, RUN_STARTED, escape_controls
from scheduler.runtimes.messages import LogLine, LogsRequest

OUTPUT_CHARACTERS_MAX = 1_000_000
LINE_CHARACTERS_MAX = 1_000
LOGS_FOLLOWED_MAX = 16
DRAIN_S = 1.5
"""Time to keep following a log after its command has ended, so that late output is included."""

SEARCHED_LINES = 200
ERROR_CHARACTERS_MAX = 200

_LOGGED_ERROR = re.compile(
    r"\b(?:\w*(?:Error|Exception)(?: \[\w+\])?:|\w+Error \(|ERROR\b|panic\b|Fatal error)|^error: "
    r'|\blevel=error\b|"level": ?"error"|\[(?:E|error)\] '
)
_EARLY_REASON = re.compile(r"(release \d+ failed: )(.*?)(?:\.\.\.)?( \(\S+ on \S+\)(?:; before that: .*)?)")
_BARE_EXIT = re.compile(r"(?:exit|exited with) status [1-9]\d*(?: \(|;|$)")
_COLOURS = re.compile(r"\x1b\[[0-9;]*m")
_REDRAW = re.compile(r"\r|\x1b\[1?G")


class _Follower(NamedTuple):
    scope: trio.CancelScope
    done: trio.Event


class OutputRelay:
    """Streams the output of an app's install, build and release commands to the client that is deploying it.

    Args:
        nursery: Runs the tasks that follow the logs.
        send: Takes the next lines.
    """

    def __init__(
        self, services: AppComponents, app: str, nursery: trio.Nursery, send: Callable[[list[str]], Awaitable[None]]
    ) -> None:
        self._services, self._app, self._nursery, self._send = services, app, nursery, send
        self._followed: dict[tuple[NodeId, str], _Follower] = {}
        self._room = OUTPUT_CHARACTERS_MAX

    def follow(self, node: NodeId, log_id: str, *, after: str = "") -> None:
        """Relay a log until its build or command has ended, beginning after the note `after`. Safe to repeat."""
        if (node, log_id) not in self._followed and len(self._followed) < LOGS_FOLLOWED_MAX:
            self._followed[node, log_id] = _Follower(trio.CancelScope(), trio.Event())
            self._nursery.start_soon(self._run, node, log_id, after)

    def finish(self, node: NodeId, log_id: str) -> None:
        """Stop following a log soon, because nothing more is written to it."""
        if follower := self._followed.get((node, log_id)):
            follower.scope.deadline = min(follower.scope.deadline, trio.current_time() + DRAIN_S)

    async def drain(self) -> None:
        """Wait a moment for the remaining output."""
        for node, log_id in self._followed:
            self.finish(node, log_id)
        for follower in self._followed.values():
            await follower.done.wait()

    async def _run(self, node: NodeId, log_id: str, after: str) -> None:
        follower = self._followed[node, log_id]
        with follower.scope:
            await self._relay(node, log_id, after)
        follower.done.set()

    async def _relay(self, node: NodeId, log_id: str, after: str) -> None:
        request = LogsRequest(self._app, log_id, LOG_LINES_MAX, True)
        async with self._services.logs.gather(request, [node], deadline=math.inf) as pieces:
            async for piece in pieces:
                if piece.lines is None:
                    await self._send([f"(the output was interrupted; see `freecloud apps logs {self._app}`)"])
                    break
                lines, after, is_done = _build_output(piece.lines.lines, after)
                if lines := self._fitting(lines):
                    await self._send(lines)
                if is_done or self._room < 0:
                    break

    def _fitting(self, lines: Iterable[str]) -> list[str]:
        kept = []
        for line in lines:
            if self._room < 0:
                break
            self._room -= len(line) + 1
            kept.append(line if self._room >= 0 else f"(more output follows in `freecloud apps logs {self._app}`)")
        return kept


def _build_output(lines: Sequence[LogLine], after: str) -> tuple[list[str], str, bool]:
    """Return the lines to show, the note that is still awaited, and whether the output is complete."""
    shown: list[str] = []
    for line in lines:
        is_note = line.stream == "freecloud"
        if after:
            after = "" if is_note and line.text == after else after
        elif is_note and line.text.startswith((BUILD_DONE, BUILD_STOPPED, RUN_ENDED)):
            return shown, after, True
        elif not (is_note and line.text.startswith(RUN_STARTED)):
            shown.append(readable(line.text))
    return shown, after, False


def readable(text: str, characters_max: int = LINE_CHARACTERS_MAX) -> str:
    """Return a line without colours, and only the last state of a progress bar, with control characters escaped.

    The credentials of URLs are masked, as in a build's output.
    """
    text = escape_controls(Masker().masked(_REDRAW.split(_COLOURS.sub("", text).rstrip("\r"))[-1]))
    return text if len(text) <= characters_max else f"{text[:characters_max]}..."


async def failure_log(services: AppComponents, tried: Sequence[Assignment]) -> list[LogLine]:
    """Return the end of the log of the replica that ended most often, or of the newest among equals.

    A replica that crashed may have been moved, and its successor may not have crashed yet.
    """
    tails = await replica_tails(services, tried, SEARCHED_LINES)

    def rank(assignment: Assignment) -> tuple[int, int]:
        lines = tails[assignment.replica_id]
        return sum(line.stream == "freecloud" and line.text.startswith(RUN_ENDED) for line in lines), assignment.index

    logged = [assignment for assignment in tried if tails.get(assignment.replica_id)]
    return tails[max(logged, key=rank).replica_id] if logged else []


def with_full_cause(reason: str, log: Sequence[LogLine]) -> str:
    """Restore a failed build's cause and hint, which gossip may have shortened, from the log."""
    match = _EARLY_REASON.fullmatch(reason)
    for line in reversed(log):
        cause = line.text.removeprefix(BUILD_STOPPED)
        if match and line.stream == "freecloud" and cause != line.text and cause.startswith(match[2]):
            return f"{match[1]}{readable(cause)}{match[3]}"
    return reason


def last_error(reason: str, log: Sequence[LogLine]) -> str:
    """Return the app's own error for a failure of which the node knows only the exit or HTTP status, or ""."""
    if _BARE_EXIT.search(reason):
        return error_line(log)
    return exception_line(log) if "the front page " in reason else ""


def exception_line(log: Sequence[LogLine]) -> str:
    """Return the last exception or error that a running app logged, or "". Its other lines are no evidence."""
    found, in_traceback = "", False
    for text in (readable(line.text, ERROR_CHARACTERS_MAX) for line in log if line.stream != "freecloud"):
        if in_traceback and text[:1].strip():  # the first line without indentation names a Python exception
            found, in_traceback = text, False
        elif "Traceback (most recent call last)" in text:
            in_traceback = True
        elif _LOGGED_ERROR.search(text):
            found = text.strip()
    return found


def error_line(log: Sequence[LogLine]) -> str:
    """Return the line that most likely says why the last run in a log failed, or else its last line of stderr.

    A later run that the node has stopped does not count.
    """
    notes = [(at, line.text) for at, line in enumerate(log) if line.stream == "freecloud"]
    failures = (at for at, text in notes if text.startswith(RUN_ENDED) and "(stopped)" not in text)
    end = max(failures, default=len(log))
    start = max((at for at, text in notes if at < end and text.startswith(RUN_STARTED)), default=0)
    own = [
        (line.stream, readable(line.text.replace("\u2009", " ")))
        for line in log[start:end]
        if line.stream != "freecloud"
    ]
    found = failed_line([text for _, text in own], [text for stream, text in own if stream == "stderr"])
    return found if len(found) <= ERROR_CHARACTERS_MAX else f"{found[:ERROR_CHARACTERS_MAX]}..."
