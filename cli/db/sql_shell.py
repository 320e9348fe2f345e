"""`freecloud db shell`: an interactive SQL shell with history, completion and timing.

It connects to the local node over the PostgreSQL protocol, so a transaction can span several inputs. It is meant for
users without psql, and supports three of psql's meta-commands.
"""

from __future__ import annotations

import argparse
import io
import os
import re
import signal
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from pathlib import Path

from cli import output
from cli.db.backup import OWNER, session_of
from cli.db.history import save_before
from cli.db.result_table import ResultTable
from cli.db.scripts import statements_in
from cli.db.statements import TABLES, TABLES_IN_DETAIL, add_extension_hint, check_text, mistake_in
from cli.options import home_of
from daemon.base.escaping import one_line
from daemon.sql.dump.other_engines import is_freecloud
from daemon.sql.history.risky import reason_before
from daemon.sql.query_parts import READERS, ResultBatcher
from daemon.sql.sql_session import SqlSession
from mesh.errors import FreecloudError, RefusedError, UsageError
from mesh.text_files import decode_lines

HISTORY_LINES = 2_000

HELP = r"""End each statement with a semicolon; it may span several lines. Press Ctrl-C to cancel it.
  \d        list tables and views
  \d NAME   list the columns of a table or view
  \q        quit (or press Ctrl-D)"""

COLUMNS = """\
SELECT attname AS name, format_type(atttypid, atttypmod) AS type,
    CASE WHEN attnotnull THEN 'NO' ELSE 'YES' END AS nullable, pg_get_expr(adbin, adrelid) AS default
FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
WHERE attrelid = '{}'::text::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""

NAMES = """\
SET freecloud.read_level = local;
SELECT table_name FROM information_schema.tables WHERE table_schema <> 'pg_catalog'
UNION SELECT column_name FROM information_schema.columns
WHERE table_schema NOT IN ('pg_catalog', 'information_schema')"""

WORDS = """
    ADD ALL ALTER ANALYZE AND AS ASC BEGIN BETWEEN BY CASCADE CASE CAST CHECK COLUMN COMMIT CONFLICT CONSTRAINT COPY
    COUNT CREATE CROSS CURRENT_TIMESTAMP DATABASE DEFAULT DELETE DESC DISTINCT DO DROP ELSE END EXCEPT EXISTS EXPLAIN
    FALSE FOR FOREIGN FROM FULL GRANT GROUP HAVING ILIKE IN INDEX INNER INSERT INTERSECT INTERVAL INTO IS JOIN KEY LEFT
    LIKE LIMIT NOT NOTHING NULL NULLS OFFSET ON OR ORDER OUTER OVER PARTITION PRIMARY REFERENCES RETURNING REVOKE RIGHT
    ROLE ROLLBACK SAVEPOINT SCHEMA SELECT SEQUENCE SET SHOW TABLE TEXT THEN TIMESTAMPTZ TO TRUE TRUNCATE UNION UNIQUE
    UPDATE USING VALUES VIEW WHEN WHERE WITH"""
"""What is offered besides names; whoever types small letters gets small ones."""

STANDING = {"I": "=", "T": "*", "E": "!"}
"""In the prompt, as psql has it: no transaction, one that is open, one that has failed."""


def is_complete(text: str) -> bool:
    """Whether the text ends with a statement's end, and not within a string, a name or a comment."""
    *whole, rest = statements_in(io.StringIO(text))
    return bool(whole) and not rest.words


def run_shell(options: argparse.Namespace) -> int:
    """Until the person leaves; the status tells whether the last statement failed, or any of a script."""
    if isinstance(sys.stdin, io.TextIOWrapper):
        sys.stdin.reconfigure(errors="surrogateescape")  # so that `check_text` reports undecodable input
    shell = _Shell(options)
    from daemon.config.home import Home  # needs Linux, which opening the session has checked

    with _line_editing(Home(home_of(options)).sql / "history", shell) if sys.stdin.isatty() else nullcontext():
        return shell.run()


class _Shell:
    def __init__(self, options: argparse.Namespace) -> None:
        self._options = options
        self._session = session_of(options)
        self._is_built_in = not options.database or is_freecloud(self._session.rows)
        self._is_person = sys.stdin.isatty()
        self._script = decode_lines(sys.stdin.buffer, "stdin")
        self._names: list[str] | None = None
        self._status = 0

    def run(self) -> int:
        if self._is_person:
            output.note(r"Type \? for help.")
        text = ""
        while True:
            try:
                line = self._read(text)
            except KeyboardInterrupt:  # this statement is not wanted; the next one begins
                output.note("")
                text = ""
                continue
            if line is None or (line.strip() == "\\q" and is_complete(text + ";")):
                break
            if line.lstrip().startswith("\\") and not any(each.words for each in statements_in(io.StringIO(text))):
                text = ""  # comments at most
                self._ended_with(self._command(line.strip()))
                continue
            text += line + "\n"
            if (";" in line or "*/" in line) and is_complete(text):
                self._ended_with(self._carry_out(text))
                text = ""
            elif not text.strip():
                text = ""
        if text and not self._is_person:  # who leaves in the middle of a DELETE has not said its WHERE yet
            self._ended_with(self._carry_out(text))
        self._session.close()
        if self._session.standing != "I":
            raise RefusedError("the transaction was left open and has been rolled back", hint="end it with COMMIT")
        return self._status

    def _ended_with(self, status: int) -> None:
        if status or self._is_person:
            self._status = status

    def _read(self, begun: str) -> str | None:
        """The next line; None at the end."""
        if not self._is_person:
            line = next(self._script, None)
            return None if line is None else line.removesuffix("\n")
        sign = "-" if begun else STANDING[self._session.standing]
        try:
            return input(f"{one_line(self._options.database or OWNER)}{sign}> ")
        except EOFError:
            output.note("")
            return None

    def _command(self, line: str) -> int:
        word, _, name = line.rstrip("; ").partition(" ")
        if word == "\\d":
            tables = TABLES_IN_DETAIL if self._options.json and self._is_built_in else TABLES
            return self._carry_out(COLUMNS.format(name.replace("'", "''")) if name else tables)
        if word != "\\?":
            output.note(f"unknown command {word}")
        output.block(HELP)
        return 0 if word == "\\?" else 2

    def _carry_out(self, text: str) -> int:
        """Print what it gives, and how long that took. A script ends rather than do half of a transaction."""
        try:
            check_text(text)
        except UsageError as refusal:
            if not self._is_person:
                raise
            return output.fail(refusal)
        self._names = None
        if self._is_built_in and (reason := reason_before(text)):
            save_before(self._options, reason)
        began, status, table, parts = time.monotonic(), 0, ResultTable(), ResultBatcher(READERS)
        try:
            with _cancelled_by_ctrl_c(self._session):
                for said in self._session.ask(text):
                    if isinstance(said, FreecloudError):
                        status = self._tell(text, said)
                    elif (part := parts.take(said)) is None:
                        continue
                    elif self._options.json:
                        output.result(part)
                    else:
                        table.take(part)
                        if part["tag"] and self._is_person:
                            output.note(f"{part['tag']}, {(time.monotonic() - began) * 1000:.1f} ms")
        except FreecloudError as error:
            if not self._is_person:
                raise
            status = output.fail(error)
            self._begin_anew(text)
        return status

    def _begin_anew(self, last: str) -> None:
        """A transaction that went with its session stays a failed one: the rest of it may have been pasted already."""
        is_open = self._session.standing != "I"
        for each in statements_in(io.StringIO(last)):
            ends = (each.commits or each.rolls_back) and each.modes != ("and", "chain")
            is_open = each.begins or (is_open and not ends)
        self._session.close()
        self._session = session_of(self._options)
        output.note("reconnected; session settings and uncommitted changes were lost")
        if is_open:
            for text in ("BEGIN", "no statement"):
                list(self._session.ask(text))
            output.note("the transaction is aborted; end it with ROLLBACK")

    def _tell(self, text: str, error: FreecloudError) -> int:
        add_extension_hint(error, self._options)
        if place := mistake_in(text, error):
            output.block(place)
        return output.fail(error)

    def names(self) -> list[str]:
        """Of tables and columns, as they were committed after the last statement.

        By a session of its own: the person's would take its snapshot, and after Ctrl-C be one answer behind.
        """
        if self._names is None:
            with suppress(FreecloudError), closing(session_of(self._options)) as session:
                # readline writes completions straight to the terminal, without escaping them.
                self._names = [name for (name,) in session.rows(NAMES) if name and name.isprintable()]
        return self._names or []


@contextmanager
def _cancelled_by_ctrl_c(session: SqlSession) -> Iterator[None]:
    """The answer is read on: it tells that the statement was cancelled."""
    before = signal.signal(signal.SIGINT, lambda *_: session.cancel())
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def without_passwords(lines: Iterable[str]) -> Iterator[str]:
    """All but those from that word to the end of its statement, be it a mistyped one."""
    is_secret = False
    for line in lines:
        if is_secret or re.search(r"\bpassword\b", line, re.IGNORECASE):
            is_secret = not line.rstrip().endswith(";")
        else:
            yield line


@contextmanager
def _line_editing(history: Path, shell: _Shell) -> Iterator[None]:
    """What was typed before comes back with the arrows, also the next time; Tab completes names and words."""
    try:
        import readline
    except ImportError:  # some builds of Python lack it; the shell then works without history and completion
        yield
        return

    found: list[str] = []

    def complete(begun: str, number: int) -> str | None:
        if not begun:  # pasted lines are indented so: each would list all words
            return None if number else " "
        if number == 0:
            small = begun == begun.lower()
            words = [word.lower() if small else word for word in WORDS.split()]
            found[:] = sorted({word for word in (*shell.names(), *words) if word.startswith(begun)})
        return found[number] if number < len(found) else None

    with suppress(OSError):
        readline.read_history_file(history)
    readline.set_history_length(HISTORY_LINES)
    readline.set_completer(complete)
    readline.set_completer_delims(" \t\n,;()=<>+-*/'\"")
    readline.parse_and_bind("tab: complete")
    try:
        yield
    finally:
        typed = [readline.get_history_item(place + 1) for place in range(readline.get_current_history_length())]
        readline.clear_history()
        for line in without_passwords(line for line in typed if line is not None):
            readline.add_history(line)
        with suppress(OSError):
            if history.parent.stat().st_uid == os.geteuid():  # root leaves no file in another user's directory
                readline.write_history_file(history)
                history.chmod(0o600)
