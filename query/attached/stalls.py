"""Frees the clients of the managed PostgreSQL primary while no replica acknowledges its commits.

The primary's node declares such a stall, and makes new transactions read-only (`daemon.postgres.stalls`). The relays
add the reason to PostgreSQL's errors, and disconnect the clients whose commits wait. Those commits are not cancelled,
because PostgreSQL would then show their rows to other sessions.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import trio

from query.errors import SqlError
from query.pgwire.framing import HEAD, FatalError

HINT = "see `freecloud db postgres status`"
AGAIN_S = 0.5

ERROR = ord("E")
EXPLAINED = (b"C25006", b"C57014")
"""The error fields of a write in a read-only transaction, and of a statement that was cancelled in a lock wait."""

BEGIN_READ_WRITE = re.compile(
    rb"(?is)Q\0\0\0.(?:BEGIN|START TRANSACTION)[A-Z ,]{0,80}?((?:, ?| )READ WRITE)(?! *,)[A-Z ,]{0,80};?\0"
)


class StalledSession(Protocol):
    def end_if_committing(self, backends: set[int], why: FatalError) -> None:
        """End the session if its process is one of these, without cancelling its statement."""


class StallWatch:
    """Follows the primary's state while this process has sessions on it.

    Args:
        ask: Sends a request to the daemon, and returns the words of the reply.
    """

    def __init__(self, ask: Callable[[str], Awaitable[Sequence[str]]]) -> None:
        self._ask = ask
        self._sessions: set[StalledSession] = set()
        self._is_running = False
        self.reason = ""
        """Why the primary accepts no writes, or "" while it does."""

    def add(self, session: StalledSession) -> None:
        self._sessions.add(session)
        if not self._is_running:
            self._is_running = True
            trio.lowlevel.spawn_system_task(self._run)

    def discard(self, session: StalledSession) -> None:
        self._sessions.discard(session)

    async def _run(self) -> None:
        known = stall_words("", ())
        while self._sessions:
            try:
                known = " ".join((await self._ask(f"stall {known}"))[1:])
            except SqlError:  # the primary cannot be asked, and its sessions end by themselves
                known, self.reason = stall_words("", ()), ""
                await trio.sleep(AGAIN_S)
                continue
            self.reason, backends = parse_stall(known)
            if backends:
                for session in tuple(self._sessions):
                    session.end_if_committing(set(backends), unknown_outcome(self.reason))
        self._is_running, self.reason = False, ""


def stall_words(reason: str, backends: Sequence[int]) -> str:
    """Encode a stall for the daemon's socket."""
    return f"{','.join(map(str, backends)) or '-'} {reason}".rstrip()


def parse_stall(words: str) -> tuple[str, tuple[int, ...]]:
    backends, _, reason = words.partition(" ")
    return reason, () if backends == "-" else tuple(map(int, backends.split(",")))


def unknown_outcome(reason: str) -> FatalError:
    detail = "The transaction takes effect if a replica returns, and can be lost if the primary is lost first."
    hint = f"check whether it was applied before you retry; {HINT}"
    return FatalError("08007", f"the outcome of the commit is unknown, because {reason}", detail=detail, hint=hint)


def explain_errors(answer: bytes, start: int, reason: str) -> bytes:
    """Add the reason to the errors that a stall causes. The first message of `answer` begins at `start`."""
    pieces, at = [answer[:start]], start
    while at + HEAD.size <= len(answer):
        kind, length = HEAD.unpack_from(answer, at)
        message, at = answer[at : at + 1 + length], at + 1 + length
        if kind == ERROR and at <= len(answer):
            fields = message[HEAD.size :].split(b"\0")
            if any(each in EXPLAINED for each in fields):
                note = f" (PostgreSQL accepts no writes, because {reason}; {HINT})".encode()
                body = b"\0".join(each + note if each.startswith(b"M") else each for each in fields)
                message = HEAD.pack(ERROR, 4 + len(body)) + body
        pieces.append(message)
    return b"".join((*pieces, answer[at:]))


def drop_read_write(request: bytes) -> bytes:
    """Blank out READ WRITE in a request that only begins a transaction. Go's lib/pq begins each one that way."""
    match = BEGIN_READ_WRITE.fullmatch(request)
    if match is None or request[4] != len(request) - 1:
        return request
    return request[: match.start(1)] + b" " * len(match[1]) + request[match.end(1) :]
