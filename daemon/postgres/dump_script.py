"""Splits a SQL script, as pg_dump writes it for psql, into statements and the rows of COPY. It does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ExhaustedError

STATEMENT_BYTES_MAX = 32 << 20
WORDS_KEPT = 6

CUSTOM = b"PGDMP"
"""The first bytes of pg_dump's custom format, which is not SQL."""

BEGINNING, END = b"-- PostgreSQL database dump", b"-- PostgreSQL database dump complete"

_LETTER = rb"[A-Za-z_\x80-\xff]"
_TOKEN = re.compile(
    rb"--[^\r\n]*|/\*|[eE]'|\$(?:%b(?:%b|\d)*)?\$|%b(?:%b|[\d$])*|\\[^\r\n]*|[;()'\"]" % ((_LETTER,) * 4)
)
_WITHIN = {b"/*": rb"/\*|\*/", b"e'": rb"(?s)\\.|''|'", b"E'": rb"(?s)\\.|''|'"}
_END_OF_ROWS = re.compile(rb"\n\\\.\r?\n")


@dataclass(frozen=True, slots=True)
class Statement:
    """A SQL statement or a backslash command, without the comments before it."""

    text: bytes
    words: tuple[str, ...]  # its first unquoted words, in lower case; a backslash command has only its name
    line: int
    has_rows: bool = False  # it is a COPY FROM STDIN, and its rows follow


class Splitter:
    """Turns the pieces of a script into statements. After one that has rows, it yields them as bytes, and then b""."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._at = 0  # the buffer is scanned up to here
        self._line = 1  # of the buffer's first byte
        self._start: int | None = None  # of the current statement
        self._words: list[bytes] = []
        self._previous = b""
        self._quotes: list[bytes] = []
        self._parentheses = self._blocks = 0
        self._is_from_stdin = self._in_rows = self._is_before_rows = False
        self.is_dump = False
        """Whether pg_dump wrote the script, which must then have its end marker."""
        self._is_complete = False

    def feed(self, piece: bytes) -> Iterator[Statement | bytes]:
        self._buffer += piece
        while (found := self._next_rows() if self._in_rows else self._next_statement()) is not None:
            yield found
        if not self._in_rows and self._start is None:
            self._drop(self._at)
        if len(self._buffer) > STATEMENT_BYTES_MAX:
            what = f"the statement at line {self._line} has more than {STATEMENT_BYTES_MAX >> 20} MiB"
            raise ExhaustedError(what, hint="make the dump without --inserts", code="limit.postgres-statement")

    def finish(self) -> Iterator[Statement | bytes]:
        """Yield a last statement that has no semicolon. Raise DamagedError if the script was cut off."""
        yield from self.feed(b"\n")
        if self._start is not None and not (self.is_dump or self._quotes):
            yield self._take(len(self._buffer))
        if self._in_rows or self._quotes or self._start is not None or (self.is_dump and not self._is_complete):
            raise DamagedError("the backup is truncated", why="its end marker is missing")

    def _next_statement(self) -> Statement | None:
        buffer = self._buffer
        end = buffer.rfind(b"\n", self._at) + 1  # a token never spans lines
        while self._leave_quotes(end) and (found := _TOKEN.search(buffer, self._at, end)):
            token, self._at = bytes(found[0]), found.end()
            if token.startswith(b"--"):
                self.is_dump |= token == BEGINNING
                self._is_complete |= token == END
                continue
            if token != b"/*" and self._start is None:
                self._start = found.start()
                if token.startswith(b"\\"):
                    self._words = token.split()[:1]
                    return self._take(self._at)
            if token == b";" and not (self._parentheses or self._blocks):
                return self._take(self._at)
            self._note(token)
        self._at = max(self._at, end)
        return None

    def _note(self, token: bytes) -> None:
        if token in (b"'", b'"', *_WITHIN) or token.startswith(b"$"):
            self._quotes.append(token)
        elif token in (b"(", b")"):
            self._parentheses = max(0, self._parentheses + (1 if token == b"(" else -1))
        elif not self._parentheses:
            word = token.lower()
            if (self._previous, word) == (b"begin", b"atomic") or (self._blocks and word == b"case"):
                self._blocks += 1
            elif self._blocks and word == b"end":
                self._blocks -= 1
            self._is_from_stdin |= (self._previous, word) == (b"from", b"stdin")
            self._previous = word
            if len(self._words) < WORDS_KEPT and word != b";":
                self._words.append(word)

    def _leave_quotes(self, end: int) -> bool:
        """Pass the ends of the open quotes and comments. Return False if they have not arrived."""
        while self._quotes:
            pattern = re.compile(_WITHIN.get(self._quotes[-1]) or re.escape(self._quotes[-1]))
            if (found := pattern.search(self._buffer, self._at, end)) is None:
                return False
            self._at = found.end()
            if found[0] == b"/*":
                self._quotes.append(b"/*")
            elif found[0] in (b"*/", b"'", self._quotes[-1]):
                self._quotes.pop()
        return True

    def _take(self, end: int) -> Statement:
        start = self._start or 0
        words = tuple(word.decode("latin-1") for word in self._words)
        self._in_rows = self._is_before_rows = self._is_from_stdin and words[0] == "copy"
        line = self._line + self._buffer.count(b"\n", 0, start)
        statement = Statement(bytes(self._buffer[start:end]), words, line, self._in_rows)
        self._drop(end)
        self._start, self._words, self._previous, self._is_from_stdin = None, [], b"", False
        return statement

    def _next_rows(self) -> bytes | None:
        """Return rows. The buffer keeps the byte before them, so that an end marker always follows a line feed."""
        if self._is_before_rows:
            self._drop(max(0, self._buffer.find(b"\n")))
            self._is_before_rows = False
        found = _END_OF_ROWS.search(self._buffer)
        last = found.start() if found else len(self._buffer) - len(b"\n\\.\r")
        if last > 0:
            rows = bytes(self._buffer[1 : last + 1])
            self._drop(last)
            return rows
        if found is None:
            return None
        self._drop(found.end())
        self._in_rows = False
        return b""

    def _drop(self, count: int) -> None:
        self._line += self._buffer.count(b"\n", 0, count)
        del self._buffer[:count]
        self._at = 0
