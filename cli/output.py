"""Command output: results on stdout, everything else on stderr; tables and colours for people, JSON for programs.

`guard_terminals` makes stdout and stderr escape control characters when they are terminals, so a command cannot send
an escape sequence by mistake, whether it writes text or bytes. Only `write` (colours) and `Progress` bypass the guard.
Data written to a pipe or a file stays exact. Tables and messages are escaped there too: they usually end on a screen.
That includes line breaks, so a name cannot add a line to the output. Only `write` and `block` keep them.
"""

from __future__ import annotations

import codecs
import io
import json
import os
import sys
from collections.abc import Mapping, Sequence
from typing import IO, Any, TextIO

from cli.layout import GAP, columns, fitted, wrapped
from daemon.base.escaping import clean, escape, is_harmless, one_line
from mesh.errors import EXIT_STATUS, FreecloudError

COLOURS = {"red": "31", "green": "32", "yellow": "33", "dim": "2", "bold": "1"}
STATE_COLOURS = {
    "alive": "green",
    "healthy": "green",
    "running": "green",
    "active": "green",
    "suspect": "yellow",
    "deploying": "yellow",
    "degraded": "yellow",
    "starting": "yellow",
    "draining": "yellow",
    "away": "yellow",
    "asleep": "dim",
    "waking": "yellow",
    "down": "red",
    "failed": "red",
    "unhealthy": "red",
    "removed": "red",
}


PLAIN = {"—": "-", "–": "-", "…": "...", "’": "'", "“": '"', "”": '"', "·": "-", "→": "->", "≥": ">=", "≤": "<="}
"""What our own sentences hold beyond ASCII, for a terminal that cannot show it."""


_announcement = ""


def _in_plain(error: UnicodeError) -> tuple[str, int]:
    """For a terminal whose encoding lacks a character: its plain likeness, or its number."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    text = error.object[error.start : error.end]
    return "".join(PLAIN.get(char) or escape(char) for char in text), error.end


codecs.register_error("freecloud", _in_plain)


class _Terminal(io.BufferedIOBase):
    """A terminal's byte stream that escapes control characters and bytes that are not valid in its encoding."""

    def __init__(self, stream: TextIO) -> None:
        self.stream = stream  # kept alive: collecting it would close the descriptor
        self.unguarded: IO[bytes] = stream.buffer
        self._decoder = codecs.getincrementaldecoder(stream.encoding)(errors="backslashreplace")
        self._held = ""

    def write(self, data: Any) -> int:
        text = self._held + self._decoder.decode(bytes(data))
        self._held = "\r" if text.endswith("\r") else ""  # the next write may complete a CRLF
        self._show(text.removesuffix(self._held).replace("\r\n", "\n"))
        return len(data)

    def finish(self) -> None:
        """Show a trailing carriage return or an incomplete character that is still held back."""
        text, self._held = self._held + self._decoder.decode(b"", final=True), ""
        self._show(text)

    def _show(self, text: str) -> None:
        self.unguarded.write(clean(text).encode(self.stream.encoding, "freecloud"))
        self.unguarded.flush()

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        return self.unguarded.fileno()

    @property
    def name(self) -> str:
        return self.stream.name


def guard_terminals() -> None:
    """Replace stdout and stderr, where they are terminals, with streams that escape control characters."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, io.TextIOWrapper) and stream.isatty() and _terminal_of(stream) is None:
            stream.flush()
            terminal: Any = _Terminal(stream)
            setattr(sys, name, io.TextIOWrapper(terminal, stream.encoding, "freecloud", "\n", write_through=True))


def finish() -> None:
    """Flush stdout at the end of a command."""
    sys.stdout.flush()
    if terminal := _terminal_of(sys.stdout):
        terminal.finish()


def _terminal_of(stream: TextIO) -> _Terminal | None:
    buffer = getattr(stream, "buffer", None)
    return buffer if isinstance(buffer, _Terminal) else None


def _control(stream: TextIO, sequence: str) -> None:
    """Send one of our own escape sequences past the guard."""
    if terminal := _terminal_of(stream):
        terminal.unguarded.write(sequence.encode())
        terminal.unguarded.flush()
    else:
        stream.write(sequence)


def _takes_escapes(stream: TextIO) -> bool:
    """Return whether the stream understands ANSI sequences. The classic Windows console would print them."""
    if sys.platform == "win32" and not (os.environ.get("WT_SESSION") or os.environ.get("TERM")):
        return False
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def write(text: str, colour: str = "") -> None:
    """Write to stdout without a newline, in a colour if stdout is a terminal that shows colours."""
    if not colour or not _takes_escapes(sys.stdout) or os.environ.get("NO_COLOR"):
        sys.stdout.write(text)
        return
    _control(sys.stdout, f"\x1b[{COLOURS[colour]}m")
    sys.stdout.write(text)
    _control(sys.stdout, "\x1b[0m")


def result(document: Any) -> None:
    """Print one document for a program; control characters are escaped, for it may be a terminal that reads it."""
    # An encoding without some character must not put another in its place: JSON has escapes for that.
    unicode = (sys.stdout.encoding or "").lower().replace("-", "") == "utf8"
    text = json.dumps(document, indent=2 if sys.stdout.isatty() else None, ensure_ascii=not unicode)
    if not text.isprintable():
        text = "".join(char if char == "\n" or is_harmless(char) else _in_json(char) for char in text)
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def line(text: str, *, mark: str = "", colour: str = "dim") -> None:
    """Print one line of result as it is, perhaps with something before it in a colour."""
    if mark:
        write(one_line(mark), colour)
    write(" " * bool(mark) + one_line(text) + "\n")
    sys.stdout.flush()


def sentence(text: str, *, mark: str = "", colour: str = "dim") -> None:
    """Print a line that a person reads: on a terminal it is broken between words, what follows stands indented."""
    mark = one_line(mark)
    lines = [one_line(text)]
    if sys.stdout.isatty():
        lines = wrapped(lines[0], columns(sys.stdout) - (len(mark) + 1 if mark else 0), rest="  ")
    if mark:
        write(mark, colour)
    after = " " * (len(mark) + 1 if mark else 0)
    write(" " * bool(mark) + f"\n{after}".join(lines) + "\n")
    sys.stdout.flush()


def note(text: str, *, as_is: bool = False) -> None:
    """Print one line on stderr. A terminal gets it wrapped between words, unless `as_is` is set."""
    text = one_line(text)
    if sys.stderr.isatty() and not as_is:
        text = "\n".join(wrapped(text, columns(sys.stderr), rest="  "))
    block(text)


def block(text: str) -> None:
    """Print several lines on stderr, without wrapping them. The caller escapes any name in them with `one_line`."""
    sys.stderr.write(clean(text) + "\n")
    sys.stderr.flush()


def set_announcement(text: str) -> None:
    """Set the note that precedes this command's first question or change."""
    global _announcement
    _announcement = text


def announce() -> None:
    """Print the announcement, unless that has been done or there is none."""
    if _announcement:
        note(_announcement)
        set_announcement("")


def warn(text: str) -> None:
    """Print a warning on stderr."""
    note(f"warning: {text}")


def asleep(counts: Mapping[str, object]) -> str:
    """Return the text that follows a count of healthy replicas if others are asleep."""
    return f", {counts['asleep']} asleep" if counts["asleep"] else ""


def count(number: int, noun: str, plural: str = "") -> str:
    """Format a number with a noun: "1 file", "2 files". An irregular noun needs its plural."""
    return f"{number} {noun if number == 1 else plural or noun + 's'}"


def fail(error: FreecloudError) -> int:
    """Say what failed, why, and what to do; returns the exit status of its kind."""
    text = f"freecloud: {error.what}"
    if error.why:
        lists_dependents = error.stable_code == "sql.2BP01"  # one per line, as in PostgreSQL
        text += ": " + (error.why.replace("\n", "; ") if lists_dependents else error.why)
    if error.hint:
        text += f" — {error.hint}"
    note(text)
    return EXIT_STATUS[error.kind]


def _in_json(char: str) -> str:
    return json.dumps(char)[1:-1]


def table(headings: Sequence[str], rows: Sequence[Sequence[str]], *, empty: str = "") -> None:
    """Print rows under headings; on a terminal they are fitted to its width, into a pipe each is one line."""
    if not rows:
        if empty:
            note(empty)
        return
    names = [name.upper() for name in headings]
    cleaned = [[one_line(cell) for cell in row] for row in rows]
    room = columns(sys.stdout) if sys.stdout.isatty() else 1_000_000
    lines = fitted(names, cleaned, room)
    heading, _ = next(lines)
    write(GAP.join(heading).rstrip(), "dim")
    write("\n")
    for cells, below in lines:
        rest = GAP.join(cells).rstrip()
        for cell in cells:
            shown, rest = rest[: len(cell + GAP)], rest[len(cell + GAP) :]
            write(shown, STATE_COLOURS.get(cell.rstrip(), ""))
        write("\n".join(["", *below]) + "\n")
    sys.stdout.flush()


def fields(pairs: Mapping[str, str]) -> None:
    """Print `name  value` lines; on a terminal a long value goes on below itself."""
    pairs = {one_line(name): value for name, value in pairs.items()}
    size = max((len(name) for name in pairs), default=0)
    terminal = sys.stdout.isatty()
    for name, value in pairs.items():
        first = f"{name.ljust(size)}{GAP}"
        text = one_line(value)
        lines = wrapped(text, columns(sys.stdout), first=first, rest=" " * len(first)) if terminal else [first + text]
        sys.stdout.write("\n".join(lines) + "\n")
    sys.stdout.flush()


def age(seconds: float | None) -> str:
    """A duration for people: 0.4s, 12s, 3m, 2h, 5d; "-" for none."""
    if seconds is None:
        return "-"
    if seconds < 9.95:
        return f"{seconds:.1f}s"
    for unit, size in (("d", 86_400), ("h", 3_600), ("m", 60)):
        if seconds >= size:
            return f"{int(seconds // size)}{unit}"
    return f"{int(seconds)}s"


class Progress:
    """A progress line on stderr. It is updated in place on a terminal; in a pipe, each change is a new line."""

    def __init__(self) -> None:
        self._live = _takes_escapes(sys.stderr)
        self._last = ""

    def show(self, text: str) -> None:
        text = one_line(text).expandtabs(1)
        if text == self._last:
            return
        self._last = text
        if self._live:
            _control(sys.stderr, "\r\x1b[K")
            sys.stderr.write(text[: columns(sys.stderr) - 1])
        else:
            sys.stderr.write(text + "\n")
        sys.stderr.flush()

    def end(self) -> None:
        if self._live and self._last:
            self._last = ""
            _control(sys.stderr, "\r\x1b[K")
            sys.stderr.flush()


class Screen:
    """The terminal's alternate screen on stdout, as a context manager. Each `show` replaces its whole content."""

    @staticmethod
    def is_available() -> bool:
        return _takes_escapes(sys.stdout)

    def __enter__(self) -> Screen:
        _control(sys.stdout, "\x1b[?1049h\x1b[?7l")  # long lines are cut off, not wrapped
        return self

    def __exit__(self, *details: object) -> None:
        _control(sys.stdout, "\x1b[?7h\x1b[?1049l")

    def rows(self) -> int:
        return os.get_terminal_size(sys.stdout.fileno()).lines or 24

    def show(self, lines: Sequence[tuple[str, str]]) -> None:
        """Draw these lines, each given as its text and its colour."""
        room = columns(sys.stdout)
        for number, (text, colour) in enumerate(lines[: self.rows()], 1):
            _control(sys.stdout, f"\x1b[{number};1H\x1b[K")
            write(one_line(text)[:room], colour)
        if len(lines) < self.rows():
            _control(sys.stdout, f"\x1b[{len(lines) + 1};1H\x1b[J")
