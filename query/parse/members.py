"""Parse DDL for enums, functions, triggers and extensions, and DROP for unsupported kinds of object.

Source: PostgreSQL 15, `gram.y` (DefineStmt, AlterEnumStmt, CreateTrigStmt, CreateExtensionStmt, DropStmt).
"""

from __future__ import annotations

from query.errors import SqlError, unsupported
from query.parse.action_tree import Rename, SetOwner, SetSchema
from query.parse.roles import Roles
from query.parse.routine_tree import (
    AddValue,
    AlterMember,
    CreateEnum,
    CreateExtension,
    CreateTrigger,
    DropMembers,
    MemberAction,
    MemberName,
    RenameValue,
    SetOptions,
    UpdateExtension,
)
from query.parse.table_tree import Names
from query.parse.tokens import Kind
from query.parse.tree import TypeName

EVENTS = ("insert", "delete", "update")

UNQUALIFIED = (
    "access method",
    "event trigger",
    "extension",
    "foreign data wrapper",
    "language",
    "publication",
    "server",
    "subscription",
    "tablespace",
)
"""The kinds of object that belong to no schema."""


class Members(Roles):
    """Parser for statements about database objects other than relations."""

    def create_type(self, at: int) -> CreateEnum:
        name = self.names()
        if self.is_word("as", "range"):
            raise unsupported("CREATE TYPE … AS RANGE", position=at + 1)
        if not self.take("as"):
            raise unsupported("CREATE TYPE for a base type", position=at + 1)
        if self.is_mark("("):
            raise unsupported("CREATE TYPE for a composite type", position=at + 1)
        self.expect("enum")
        return CreateEnum(name, self.in_brackets(lambda: () if self.is_mark(")") else self.listed(self.string)), at)

    def create_extension(self, at: int) -> CreateExtension:
        if_not_exists = self.take("if", "not", "exists")
        name = self.name()
        self.take("with")
        given: dict[str, str] = {}
        while word := self.one_of("schema", "version", "cascade"):
            if word in given:
                raise SqlError("42601", "conflicting or redundant options", position=self.ahead(-1).at + 1)
            given[word] = "" if word == "cascade" else self.name() if word == "schema" else self.word_or_string()
        return CreateExtension(name, given.get("schema", ""), given.get("version", ""), at, if_not_exists)

    # --- triggers ---------------------------------------------------------------------------------------------

    def create_trigger(self, at: int, *, replaces: bool) -> CreateTrigger:
        name = self.name()
        if self.is_word("instead", "of"):
            raise unsupported("an INSTEAD OF trigger", position=at + 1)
        timing = self.one_of("before", "after") or self.refuse()
        events, columns = self._events(at)
        self.expect("on")
        table = self.names()
        if self.is_word("referencing"):
            raise unsupported("a trigger with REFERENCING", position=at + 1)
        level = "statement"
        if self.take("for"):
            self.take("each")
            level = self.one_of("row", "statement") or self.refuse()
        when = self.in_brackets(self.expression) if self.take("when") else None
        self.expect("execute")
        if not self.one_of("function", "procedure"):
            self.refuse()
        function = self.function_name()
        arguments = self.in_brackets(lambda: () if self.is_mark(")") else self.listed(self._trigger_argument))
        if level == "statement":
            raise unsupported("a statement-level trigger", position=at + 1)
        return CreateTrigger(name, table, timing, events, columns, when, function, arguments, at, replaces)

    def _events(self, at: int) -> tuple[tuple[str, ...], Names]:
        events: list[str] = []
        columns: Names = ()
        while not events or self.take("or"):
            if self.is_word("truncate"):
                raise unsupported("a TRUNCATE trigger", position=at + 1)
            event = self.one_of(*EVENTS) or self.refuse()
            if event in events:
                raise SqlError("42601", "duplicate trigger events specified", position=self.ahead(-1).at + 1)
            events.append(event)
            if event == "update" and self.take("of"):
                columns = self.listed(self.name)
        return tuple(each for each in EVENTS if each in events), columns

    def _trigger_argument(self) -> str:
        return self.advance().text if self.next.kind in (Kind.STRING, Kind.INTEGER, Kind.DECIMAL) else self.label()

    # --- existing objects -------------------------------------------------------------------------------------

    def member_name(self, kind: str) -> MemberName:
        """Read the words that identify one object of a kind."""
        match kind:
            case "aggregate" if self.ahead(2).text == "*":
                name = self.function_name()
                self.in_brackets(self.advance)
                return MemberName(name, ())
            case "function" | "routine" | "procedure" | "aggregate":
                return self.signature()
            case "type" | "domain":
                type_ = self.type_name()
                return MemberName(type_.name, (type_,))
            case "trigger" | "policy" | "rule":
                name = (self.name(),)
                self.expect("on")
                return MemberName(name, on=self.names())
            case "operator class" | "operator family":
                name = self.names()
                self.expect("using")
                return MemberName(name, method=self.name())
            case "cast" | "operator" | "transform" | "user mapping":
                return self._unnamed(kind)
        return MemberName((self.word_or_string(),) if kind in UNQUALIFIED else self.names())

    def _unnamed(self, kind: str) -> MemberName:
        """Read an object that is identified by other objects instead of a name."""
        if kind == "cast":
            self.expect_mark("(")
            source = self.type_name()
            self.expect("as")
            types: tuple[TypeName, ...] = (source, self.type_name())
            self.expect_mark(")")
            return MemberName((), types)
        if kind == "operator":
            name = []
            while self.next.kind is not Kind.OPERATOR:
                name.append(self.name())
                self.expect_mark(".")
            name.append(self.advance().text)
            sides = self.in_brackets(lambda: self.listed(lambda: None if self.take("none") else self.type_name()))
            return MemberName(tuple(name), tuple(filter(None, sides)))
        self.expect("for")
        if kind == "transform":
            types = (self.type_name(),)
            self.expect("language")
            return MemberName((self.name(),), types)
        if not self.take("user"):
            self.role_name()
        self.expect("server")
        return MemberName((self.name(),))

    def drop_members(self, kind: str, at: int) -> DropMembers:
        if_exists = self.take("if", "exists")
        targets = self.listed(lambda: self.member_name(kind))
        return DropMembers(kind, targets, at, if_exists, self.one_of("cascade", "restrict") == "cascade")

    def alter_member(self, kind: str, at: int) -> AlterMember:
        target = self.member_name(kind)
        return AlterMember(kind, target, self._member_action(kind, at), at)

    def _member_action(self, kind: str, at: int) -> MemberAction:
        if kind != "extension" and self.take("rename", "to"):
            return Rename(self.name())
        if kind not in ("extension", "trigger") and self.take("owner", "to"):
            return SetOwner(self.role_name())
        if kind != "trigger" and self.take("set", "schema"):
            return SetSchema(self.name())
        if self.is_word("depends") or self.is_word("no", "depends"):
            raise unsupported("DEPENDS ON EXTENSION", position=at + 1)
        if kind == "type":
            return self._enum_action(at)
        if kind == "extension" and self.take("update"):
            return UpdateExtension(self.word_or_string() if self.take("to") else "")
        if kind == "extension" and (word := self.one_of("add", "drop")):
            raise unsupported(f"ALTER EXTENSION … {word.upper()}", position=at + 1)
        if kind in ("function", "routine") and (options := self.function_options(creates=False)):
            self.take("restrict")
            return SetOptions(options)
        return self.refuse()

    def _enum_action(self, at: int) -> MemberAction:
        if self.take("add", "value"):
            if_not_exists = self.take("if", "not", "exists")
            label = self.string()
            side = self.one_of("before", "after")
            return AddValue(label, self.string() if side else None, side == "before", if_not_exists)
        if self.take("rename", "value"):
            old = self.string()
            self.expect("to")
            return RenameValue(old, self.string())
        if self.ahead().text in ("attribute", "("):
            raise unsupported("ALTER TYPE for a composite or base type", position=at + 1)
        return self.refuse()
