"""Parse all forms of SET, RESET and SHOW.

Source: PostgreSQL 15, `gram.y` (VariableSetStmt, VariableResetStmt, VariableShowStmt).
"""

from __future__ import annotations

import re

from query.errors import unsupported
from query.parse.command_tree import Command, Modes, Names, Reset, SetConstraints, SetParameter, SetTransaction, Show
from query.parse.table_parts import TableParts
from query.parse.tokens import Kind

_OFFSET = re.compile(r"\s*([-+]?)(\d+)(?::(\d\d))?(?::00)?\s*")

LEVELS = (("read", "uncommitted"), ("read", "committed"), ("repeatable", "read"), ("serializable",))


class Parameters(TableParts):
    """Parser for SET, RESET, SHOW and transaction modes."""

    def set(self) -> Command:
        at = self.next.at
        self.expect("set")
        if self.take("constraints"):
            return self._constraints(at)
        if self.take("session", "characteristics", "as", "transaction"):
            return SetTransaction(self.modes() or self.refuse(), True, at)
        local = not self._is_name() and self.take("local")
        if not local and not self._is_name() and not self.is_word("session", "authorization"):
            self.take("session")
        if self.take("transaction"):
            if self.is_word("snapshot"):
                raise unsupported("SET TRANSACTION SNAPSHOT", position=at + 1)
            return SetTransaction(self.modes() or self.refuse(), False, at)
        return self.assignment(at, local=local)

    def _is_name(self) -> bool:
        """Whether LOCAL or SESSION is a parameter's own name."""
        return self.ahead().text in ("=", "to", ".")

    def assignment(self, at: int, *, local: bool) -> SetParameter:
        """From the parameter's name on."""
        if self.take("time", "zone"):
            return SetParameter("timezone", self._zone(), local, at)
        if self.take("names"):
            encoding = None if self.take("default") or self.next.kind is not Kind.STRING else (self.string(),)
            return SetParameter("client_encoding", encoding, local, at)
        if self.is_word("schema") and self.ahead().kind is Kind.STRING:
            self.advance()
            return SetParameter("search_path", (self.string(),), local, at)
        if self.take("role"):
            self.take_mark("=") or self.take("to")
            return SetParameter("role", (self.plain_value(),), local, at)
        if self.take("session", "authorization"):
            return SetParameter(
                "session_authorization", None if self.take("default") else (self.plain_value(),), local, at
            )
        if self.take("xml", "option"):
            return SetParameter("xmloption", (self.one_of("document", "content") or self.refuse(),), local, at)
        name = self.parameter_name()
        if self.is_word("from", "current"):
            raise unsupported("SET … FROM CURRENT", position=at + 1)
        if not self.take("to"):
            self.expect_mark("=")
        values = None if self.take("default") else self.listed(self._value)
        return SetParameter(name, values, local, at)

    def parameter_name(self) -> str:
        """`work_mem`, `my.setting`; case doesn't matter even in quotes."""
        found = [self.name()]
        while self.take_mark("."):
            found.append(self.name())
        return ".".join(found).lower()

    def _value(self) -> str:
        if self.next.kind is Kind.WORD and self.next.text in ("on", "true", "false"):
            return self.advance().text
        if self.next.kind is Kind.WORD:
            return self.name()
        return self.plain_value()

    def _zone(self) -> Names | None:
        if self.take("default") or self.take("local"):
            return None
        if self.take("interval"):
            if self.is_mark("("):
                self.in_brackets(self.integer)
            offset = _OFFSET.fullmatch(self.string()) or self.refuse()
            self.interval_fields()
            hours = int(offset[2]) + int(offset[3] or 0) / 60
            return (f"{offset[1]}{hours:g}",)
        return (self.plain_value(),)

    def _constraints(self, at: int) -> SetConstraints:
        names = () if self.take("all") else self.listed(self.names)
        return SetConstraints(names, (self.one_of("deferred", "immediate") or self.refuse()) == "deferred", at)

    def reset(self) -> Reset:
        at = self.next.at
        self.expect("reset")
        return Reset("" if self.take("all") else self._spelled(), at)

    def show(self) -> Show:
        at = self.next.at
        self.expect("show")
        return Show("" if self.take("all") else self._spelled(), at)

    def _spelled(self) -> str:
        if self.take("time", "zone"):
            return "timezone"
        if self.take("transaction", "isolation", "level"):
            return "transaction_isolation"
        if self.take("session", "authorization"):
            return "session_authorization"
        return self.parameter_name()

    # --- a transaction's modes --------------------------------------------------------------------------------

    def modes(self) -> Modes | None:
        """None: there are none."""
        isolation, read_only, deferrable = "", None, None
        place = self.place
        while True:
            if self.take("isolation", "level"):
                isolation = self._level()
            elif self.take("read"):
                read_only = (self.one_of("only", "write") or self.refuse()) == "only"
            elif self.take("not", "deferrable"):
                deferrable = False
            elif self.take("deferrable"):
                deferrable = True
            elif not self.take_mark(",") or self.place == place:
                break
        return None if self.place == place else Modes(isolation, read_only, deferrable)

    def _level(self) -> str:
        for level in LEVELS:
            if self.take(*level):
                return " ".join(level)
        return self.refuse()
