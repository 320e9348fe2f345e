"""Parse column definitions, constraints and sequence options.

Source: PostgreSQL 15, `gram.y` (columnDef, ColConstraint, TableConstraint, SeqOptElem).
"""

from __future__ import annotations

from query.errors import SqlError, unsupported
from query.parse.changes import Changes
from query.parse.table_tree import (
    CheckClause,
    ColumnClause,
    ConstraintClause,
    Element,
    Identity,
    KeyClause,
    LikeClause,
    Names,
    ReferenceClause,
    SequenceOption,
    ShardOptions,
)
from query.parse.tokens import Kind
from query.parse.tree import Expression

ACTIONS = {"cascade": "c", "restrict": "r"}
"""Of a foreign key, as `pg_constraint` has them."""

LIKE_PARTS = ("comments", "compression", "constraints", "defaults", "generated", "identity", "indexes", "storage")

Timing = tuple[bool, bool, bool]
"""Whether a constraint is deferrable, is deferred at first, and is not valid yet."""


class _ColumnClauses:
    """The clauses of a column definition that have been parsed so far."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.collation: Names = ()
        self.not_null: bool | None = None
        self.default: Expression | None = None
        self.identity: Identity | None = None
        self.generated: Expression | None = None
        self.constraints: list[ConstraintClause] = []

    def once(self, before: object, what: str, at: int) -> None:
        """Raise if it was said before."""
        if before is not None:
            raise SqlError("42601", f'multiple {what} specified for column "{self.name}"', position=at + 1)


class TableParts(Changes):
    """Parser for the columns, constraints and LIKE clauses of CREATE TABLE."""

    def element(self) -> Element:
        if self.is_word("like"):
            return self._like()
        if self.starts_constraint():
            return self.table_constraint()
        return self.column()

    def starts_constraint(self) -> bool:
        token = self.next
        words = ("constraint", "check", "unique", "primary", "foreign")
        if token.kind is Kind.WORD and token.text == "exclude" and self.ahead().text in ("using", "("):
            raise unsupported("an EXCLUDE constraint", position=token.at + 1)
        return token.kind is Kind.WORD and token.text in words

    def _like(self) -> LikeClause:
        at = self.advance().at
        table = self.names()
        including: set[str] = set()
        while word := self.one_of("including", "excluding"):
            parts = LIKE_PARTS if self.take("all") else (self.one_of(*LIKE_PARTS, "statistics") or self.refuse(),)
            including = including.union(parts) if word == "including" else including.difference(parts)
        return LikeClause(table, tuple(sorted(including)), at)

    # --- columns ----------------------------------------------------------------------------------------------

    def column(self) -> ColumnClause:
        at = self.next.at
        name = self.name()
        type_ = self.type_name()
        said = _ColumnClauses(name)
        while self._property(said):
            pass
        told = {"default": said.default, "identity": said.identity, "generation expression": said.generated}
        values = [what for what, value in told.items() if value is not None]
        if len(values) > 1:
            raise SqlError("42601", f'both {values[0]} and {values[1]} specified for column "{name}"', position=at + 1)
        return ColumnClause(
            name,
            type_,
            at,
            said.collation,
            said.not_null,
            said.default,
            said.identity,
            said.generated,
            tuple(said.constraints),
        )

    def _property(self, said: _ColumnClauses) -> bool:
        """Read what is said next of a column; False: that was all."""
        at = self.next.at
        constraint = self.name() if self.take("constraint") else ""
        if self.take("collate"):
            said.collation = self.names()
        elif self.take("compression") or self.take("storage"):
            self.label()
        elif self.is_word("not", "null") or self.is_word("null"):
            not_null = self.take("not")
            self.expect("null")
            if said.not_null not in (None, not_null):
                what = f'conflicting NULL/NOT NULL declarations for column "{said.name}"'
                raise SqlError("42601", what, position=at + 1)
            said.not_null = not_null
        elif self.take("default"):
            said.once(said.default, "default values", at)
            said.default = self.operand()
        elif self.take("generated"):
            self._generated(said, at)
        elif (found := self._column_constraint(said.name, constraint, at)) is not None:
            said.constraints.append(found)
        elif constraint:
            self.refuse()
        else:
            return False
        return True

    def _generated(self, said: _ColumnClauses, at: int) -> None:
        always = not self.take("by", "default")
        if always:
            self.expect("always")
        self.expect("as")
        if self.take("identity"):
            said.once(said.identity, "identity specifications", at)
            options = self.in_brackets(self.sequence_options) if self.is_mark("(") else ()
            said.identity = Identity(always, options)
            return
        if not always:
            what = "for a generated column, GENERATED ALWAYS must be specified"
            raise SqlError("42601", what, position=at + 1)
        said.once(said.generated, "generation clauses", at)
        said.generated = self.in_brackets(self.expression)
        self.expect("stored")

    def _column_constraint(self, column: str, name: str, at: int) -> ConstraintClause | None:
        is_primary = self.take("primary", "key")
        if is_primary or self.take("unique"):
            self._nulls_distinct()
            self._index_parameters()
            deferrable, deferred, _ = self.timing()
            return KeyClause(name, (column,), is_primary, at, deferrable, deferred)
        if self.take("check"):
            expression = self.in_brackets(self.expression)
            self.take("no", "inherit")
            return CheckClause(name, expression, at)
        if self.is_word("references"):
            return self._references(name, (column,), at)
        return None

    def _references(self, name: str, columns: Names, at: int) -> ReferenceClause:
        self.expect("references")
        table = self.names()
        targets = self.column_names() if self.is_mark("(") else ()
        match = "s"
        if self.take("match"):
            word = self.one_of("full", "partial", "simple") or self.refuse()
            if word == "partial":
                raise unsupported("MATCH PARTIAL", position=at + 1)
            match = word[0]
        on = {"update": "a", "delete": "a"}
        while self.take("on"):
            event = self.one_of("update", "delete") or self.refuse()
            on[event] = self._referential_action()
        deferrable, deferred, not_valid = self.timing()
        return ReferenceClause(
            name,
            columns,
            table,
            targets,
            at,
            on_update=on["update"],
            on_delete=on["delete"],
            match=match,
            deferrable=deferrable,
            deferred=deferred,
            not_valid=not_valid,
        )

    def _referential_action(self) -> str:
        if self.take("no", "action"):
            return "a"
        if self.take("set"):
            word = self.one_of("null", "default") or self.refuse()
            if self.is_mark("("):
                raise unsupported("ON DELETE SET NULL or SET DEFAULT with a column list", position=self.next.at + 1)
            return "n" if word == "null" else "d"
        return ACTIONS[self.one_of(*ACTIONS) or self.refuse()]

    # --- constraints ------------------------------------------------------------------------------------------

    def column_names(self) -> Names:
        """In brackets."""
        return self.in_brackets(lambda: self.listed(self.name))

    def table_constraint(self) -> ConstraintClause:
        at = self.next.at
        name = self.name() if self.take("constraint") else ""
        if self.take("check"):
            expression = self.in_brackets(self.expression)
            self.take("no", "inherit")
            return CheckClause(name, expression, at, self.timing()[2])
        if self.take("foreign", "key"):
            return self._references(name, self.column_names(), at)
        if self.is_word("exclude"):
            raise unsupported("an EXCLUDE constraint", position=at + 1)
        primary = self.take("primary", "key")
        if not primary:
            self.expect("unique")
            self._nulls_distinct()
        if self.take("using", "index"):
            index = self.name()
            deferrable, deferred, _ = self.timing()
            return KeyClause(name, (), primary, at, deferrable, deferred, index)
        columns = self.column_names()
        self._index_parameters()
        deferrable, deferred, _ = self.timing()
        return KeyClause(name, columns, primary, at, deferrable, deferred)

    def _nulls_distinct(self) -> None:
        if self.is_word("nulls", "not") or self.is_word("nulls", "distinct"):
            self.advance()
            if self.take("not", "distinct"):
                raise unsupported("NULLS NOT DISTINCT", position=self.next.at + 1)
            self.expect("distinct")

    def _index_parameters(self) -> None:
        """How the index lies on PostgreSQL's disks."""
        if self.take("include"):
            self.column_names()
        self.storage_parameters()
        if self.take("using", "index", "tablespace"):
            self.name()

    def storage_parameters(self) -> Names:
        """`WITH (fillfactor = 70)`, if it comes next: the parameters' names."""
        return tuple(name for name, _ in self.parameter_list()) if self.take("with") else ()

    def parameter_list(self) -> tuple[tuple[str, str], ...]:
        """Read the names and values of storage parameters in brackets. A missing value is empty."""
        return self.in_brackets(lambda: self.listed(self._storage_parameter))

    def table_parameters(self) -> tuple[Names, ShardOptions]:
        """Read a table's storage parameters: the names of PostgreSQL's own, and the sharding parameters."""
        found = self.parameter_list()
        sharding = tuple(each for each in found if each[0].startswith("shard"))
        return tuple(name for name, _ in found if not name.startswith("shard")), sharding

    def _storage_parameter(self) -> tuple[str, str]:
        name = self.label()
        while self.take_mark("."):
            name = f"{name}.{self.label()}"
        if not self.take_mark("="):
            return name, ""
        if name == "shard_key" and self.is_mark("("):
            return name, ", ".join(self.column_names())
        if name == "shard_step" and self.ahead().kind is Kind.STRING:
            self.take("interval")
        return name, self.plain_value()

    def plain_value(self) -> str:
        """A word, a string or a number, as a parameter has it."""
        if self.next.kind in (Kind.WORD, Kind.NAME, Kind.STRING):
            return self.advance().text
        sign = "-" if self.take_mark("-") else ""
        self.take_mark("+")
        if self.next.kind not in (Kind.INTEGER, Kind.DECIMAL):
            self.refuse()
        return sign + self.advance().text

    def timing(self) -> Timing:
        """DEFERRABLE, INITIALLY DEFERRED, NOT VALID: in any order."""
        deferrable: bool | None = None
        deferred: bool | None = None
        not_valid = False
        at = self.next.at
        while True:
            if self.take("not", "deferrable"):
                deferrable = False
            elif self.take("deferrable"):
                deferrable = True
            elif self.take("initially"):
                deferred = (self.one_of("deferred", "immediate") or self.refuse()) == "deferred"
            elif self.take("not", "valid"):
                not_valid = True
            elif self.take("no", "inherit"):
                pass
            else:
                break
        if deferred and deferrable is False:
            raise SqlError("42601", "constraint declared INITIALLY DEFERRED must be DEFERRABLE", position=at + 1)
        return bool(deferrable or deferred), bool(deferred), not_valid

    # --- sequences --------------------------------------------------------------------------------------------

    def sequence_options(self) -> tuple[SequenceOption, ...]:
        """As many as there are."""
        found: list[SequenceOption] = []
        while (option := self.sequence_option()) is not None:
            if any(other.name == option.name for other in found):
                raise SqlError("42601", "conflicting or redundant options", position=option.at + 1)
            found.append(option)
        return tuple(found)

    def sequence_option(self) -> SequenceOption | None:
        at = self.next.at
        if self.take("no"):
            name = self.one_of("minvalue", "maxvalue", "cycle") or self.refuse()
            return SequenceOption(name, False if name == "cycle" else None, at)
        if self.take("cycle"):
            return SequenceOption("cycle", True, at)
        if self.take("as"):
            return SequenceOption("as", self.type_name(), at)
        if self.take("owned", "by"):
            return SequenceOption("owned by", () if self.take("none") else self.names(), at)
        if self.take("sequence", "name"):
            return SequenceOption("sequence name", self.names(), at)
        word = self.one_of("increment", "minvalue", "maxvalue", "start", "cache", "restart")
        if not word:
            return None
        self.take({"increment": "by", "start": "with", "restart": "with"}.get(word, "?"))
        is_number = self.next.kind is Kind.INTEGER or self.is_mark("-") or self.is_mark("+")
        return SequenceOption(word, self.integer() if word != "restart" or is_number else None, at)
