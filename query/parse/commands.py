"""Parse prepared-statement and cursor commands, COPY, EXPLAIN, and maintenance commands such as VACUUM.

Source: PostgreSQL 15, `gram.y` (PrepareStmt, DeclareCursorStmt, FetchStmt, CopyStmt, ExplainStmt, VacuumStmt).
"""

from __future__ import annotations

from query.errors import SqlError, unsupported
from query.parse.command_tree import (
    Close,
    Command,
    Copy,
    Deallocate,
    Declare,
    Discard,
    Execute,
    Explain,
    Fetch,
    Listen,
    Lock,
    Maintain,
    Names,
    Notify,
    Prepare,
    Unlisten,
)
from query.parse.definition_tree import CreateTableAs
from query.parse.tokens import Kind
from query.parse.transactions import Transactions
from query.parse.tree import Delete, Insert, Query, Update

LOCKS = (
    ("access", "share"),
    ("row", "share"),
    ("row", "exclusive"),
    ("share", "update", "exclusive"),
    ("share", "row", "exclusive"),
    ("share",),
    ("exclusive",),
    ("access", "exclusive"),
)

OLD_COPY = frozenset(
    {"binary", "csv", "delimiter", "delimiters", "encoding", "escape", "force", "freeze", "header", "null", "quote"}
)
"""Options of COPY without brackets."""


class Commands(Transactions):
    """Parser for session commands other than transaction control."""

    # --- prepared statements ----------------------------------------------------------------------------------

    def prepare(self) -> Prepare:
        at = self.next.at
        self.expect("prepare")
        if self.is_word("transaction"):
            raise unsupported("PREPARE TRANSACTION", position=at + 1)
        name = self.name()
        types = self.in_brackets(lambda: self.listed(self.type_name)) if self.is_mark("(") else ()
        self.expect("as")
        start = self.next.at
        statement = self.query_or_change()
        return Prepare(name, types, statement, self._text_from(start), at)

    def _text_from(self, start: int) -> str:
        """What was read since then."""
        end = self.next.at if self.next.kind is not Kind.END else len(self.text)
        return self.text[start:end].rstrip()

    def execute(self) -> Execute:
        at = self.next.at
        self.expect("execute")
        name = self.name()
        return Execute(name, self.in_brackets(lambda: self.listed(self.expression)) if self.is_mark("(") else (), at)

    def deallocate(self) -> Deallocate:
        at = self.next.at
        self.expect("deallocate")
        self.take("prepare")
        return Deallocate("" if self.take("all") else self.name(), at)

    # --- cursors ----------------------------------------------------------------------------------------------

    def declare(self) -> Declare:
        at = self.next.at
        self.expect("declare")
        name = self.name()
        scroll: bool | None = None
        binary = False
        while word := self.one_of("binary", "insensitive", "asensitive", "scroll", "no"):
            if word == "no":
                self.expect("scroll")
            if word in ("no", "scroll"):
                scroll = word == "scroll"
            binary = binary or word == "binary"
        self.expect("cursor")
        hold = self.take("with", "hold")
        if not hold:
            self.take("without", "hold")
        self.expect("for")
        start = self.next.at
        query = self.query()
        return Declare(name, query, self._text_from(start), at, scroll, hold, binary)

    def fetch(self) -> Fetch:
        """FETCH or MOVE."""
        at = self.next.at
        move = self.advance().text == "move"
        direction, count = self._direction()
        self.one_of("from", "in")
        return Fetch(self.name(), direction, count, move, at)

    def _direction(self) -> tuple[str, int | None]:
        token, following = self.next, self.ahead()
        is_cursor = token.kind is Kind.NAME or following.kind is Kind.END or following.text == ";"
        if token.kind is Kind.WORD and not is_cursor:
            if word := self.one_of("next", "prior", "first", "last"):
                return {
                    "next": ("forward", 1),
                    "prior": ("backward", 1),
                    "first": ("absolute", 1),
                    "last": ("absolute", -1),
                }[word]
            if word := self.one_of("absolute", "relative"):
                return word, self.integer()
            if self.take("all"):
                return "forward", None
            if word := self.one_of("forward", "backward"):
                if self.take("all"):
                    return word, None
                is_number = self.next.kind is Kind.INTEGER or self.is_mark("-") or self.is_mark("+")
                return word, self.integer() if is_number else 1
        if token.kind is Kind.INTEGER or self.is_mark("-") or self.is_mark("+"):
            return "forward", self.integer()
        return "forward", 1

    def close(self) -> Close:
        at = self.next.at
        self.expect("close")
        return Close("" if self.take("all") else self.name(), at)

    # --- COPY -------------------------------------------------------------------------------------------------

    def copy(self) -> Copy:
        at = self.next.at
        self.expect("copy")
        options: list[tuple[str, str | Names | None]] = []
        if self.take("binary"):
            options.append(("format", "binary"))
        table: Names = ()
        columns: Names = ()
        query: Query | Insert | Update | Delete | None = None
        text = ""
        if self.is_mark("("):
            start = self.next.at
            query = self.in_brackets(self.query_or_change)
            text = self._text_from(start)[1:-1]
        else:
            table = self.names()
            columns = self.column_names() if self.is_mark("(") else ()
        word = self.one_of("to", "from") if table else self.one_of("to")
        if not word:
            self.refuse()
        is_program = self.take("program")
        file = "" if self.one_of("stdin", "stdout") and not is_program else self.string()
        self._old_delimiters(options)
        self.take("with")
        places: list[int] = []
        if self.is_mark("("):

            def option() -> tuple[str, str | Names | None]:
                places.append(self.next.at)
                return self._copy_option()

            options += self.in_brackets(lambda: self.listed(option))
        else:
            while self.next.kind is Kind.WORD and self.next.text in OLD_COPY:
                options.append(self._old_copy_option())
        where = self.expression() if word == "from" and self.take("where") else None
        names = [name for name, _ in options]
        for number, name in enumerate(names):
            if name in names[:number]:
                place = places[number] if number < len(places) else at
                raise SqlError("42601", "conflicting or redundant options", position=place + 1)
        return Copy(
            table, columns, query, word == "from", file, is_program, tuple(options), where, at, tuple(places), text
        )

    def _old_delimiters(self, options: list[tuple[str, str | Names | None]]) -> None:
        if self.take("using", "delimiters") or self.take("delimiters"):
            options.append(("delimiter", self.string()))

    def _copy_option(self) -> tuple[str, str | Names | None]:
        name = self.label()
        if self.is_mark(",") or self.is_mark(")"):
            return name, None
        if self.take_mark("*"):
            return name, ("*",)
        if self.is_mark("("):
            return name, self.in_brackets(lambda: self.listed(self.label))
        return name, self.plain_value()

    def _old_copy_option(self) -> tuple[str, str | Names | None]:
        word = self.advance().text
        if word in ("binary", "csv"):
            return "format", word
        if word in ("header", "freeze"):
            return word, None
        if word == "force":
            kind = "force_quote" if self.take("quote") else "force_null" if self.take("null") else "force_not_null"
            if kind == "force_not_null":
                self.expect("not", "null")
            return kind, ("*",) if self.take_mark("*") else self.listed(self.name)
        if word != "encoding":
            self.take("as")
        return word.removesuffix("s") if word == "delimiters" else word, self.string()

    # --- EXPLAIN, and the care of tables ----------------------------------------------------------------------

    def explain(self) -> Explain:
        at = self.next.at
        self.expect("explain")
        options: list[tuple[str, str]] = []
        if self.is_mark("(") and not self.starts_query():
            options += self.in_brackets(lambda: self.listed(self._explain_option))
        else:
            while word := self.one_of("analyze", "analyse", "verbose"):
                options.append(("verbose" if word == "verbose" else "analyze", "on"))
        return Explain(self._explained(), tuple(options), at)

    def _explain_option(self) -> tuple[str, str]:
        name = self.label()
        return "analyze" if name == "analyse" else name, self._value_or_on()

    def _value_or_on(self) -> str:
        return "on" if self.is_mark(",") or self.is_mark(")") else self.plain_value()

    def _explained(self) -> Query | Insert | Update | Delete | Execute | Declare | CreateTableAs:
        if self.is_word("execute"):
            return self.execute()
        if self.is_word("declare"):
            return self.declare()
        if self.is_word("create"):
            found = self.create()
            return found if isinstance(found, CreateTableAs) else self.refuse()
        return self.query_or_change()

    def maintain(self) -> Maintain:
        at = self.next.at
        what = self.advance().text
        what = "analyze" if what == "analyse" else what
        if what == "checkpoint":
            return Maintain(what, (), at)
        if self.is_mark("("):
            self.in_brackets(lambda: self.listed(lambda: (self.label(), self._value_or_on())))
        while self.one_of("full", "freeze", "verbose", "analyze", "analyse") and what != "reindex":
            pass
        if what == "reindex":
            kind = self.one_of("index", "table", "schema", "database", "system") or self.refuse()
            self.take("concurrently")
            return Maintain(what, (self.names(),), at, kind)
        if self.next.kind not in (Kind.WORD, Kind.NAME):
            return Maintain(what, (), at)
        tables = self.listed(self._table_and_columns)
        if what == "cluster" and self.take("using"):
            self.name()
        return Maintain(what, tables, at)

    def _table_and_columns(self) -> Names:
        found = self.names()
        if self.is_mark("("):
            self.column_names()
        return found

    def discard(self) -> Discard:
        at = self.next.at
        self.expect("discard")
        what = self.one_of("all", "plans", "sequences", "temp", "temporary") or self.refuse()
        return Discard("temp" if what == "temporary" else what, at)

    def lock(self) -> Lock:
        at = self.next.at
        self.expect("lock")
        self.take("table")
        tables = self.listed(self._table_to_change)
        mode = "access exclusive"
        if self.take("in"):
            mode = next((" ".join(words) for words in LOCKS if self.take(*words)), "") or self.refuse()
            self.expect("mode")
        return Lock(tables, mode, self.take("nowait"), at)

    def signal(self) -> Command:
        """LISTEN, UNLISTEN or NOTIFY."""
        at = self.next.at
        word = self.advance().text
        if word == "unlisten":
            return Unlisten("" if self.take_mark("*") else self.name(), at)
        channel = self.name()
        if word == "listen":
            return Listen(channel, at)
        return Notify(channel, self.string() if self.take_mark(",") else "", at)
