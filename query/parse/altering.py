"""Parse ALTER, DROP, TRUNCATE and COMMENT.

Source: PostgreSQL 15, `gram.y` (AlterTableStmt, RenameStmt, AlterObjectSchemaStmt, AlterOwnerStmt, DropStmt).
"""

from __future__ import annotations

from query.errors import unsupported
from query.parse.action_tree import (
    Action,
    AddColumn,
    AddConstraint,
    AlterConstraint,
    DropColumn,
    DropConstraint,
    DropExpression,
    DropIdentity,
    EnableTrigger,
    Rename,
    RenameColumn,
    RenameConstraint,
    SetDefault,
    SetIdentity,
    SetNotNull,
    SetOwner,
    SetSchema,
    SetSharding,
    SetType,
    Tune,
    ValidateConstraint,
)
from query.parse.creating import KINDS, Creating
from query.parse.definition_tree import Alter, AlterSequence, Comment, Definition, Drop, Truncate
from query.parse.routine_tree import MEMBER_KINDS, CommentOnMember
from query.parse.table_tree import Names, SequenceOption
from query.parse.tokens import Kind

RELATIONS = ("table", "index", "view", "sequence", "materialized view")

NOT_OF_TABLES = (
    ("attach", "partition"),
    ("detach", "partition"),
    ("inherit",),
    ("no", "inherit"),
    ("of",),
    ("not", "of"),
    ("enable", "row", "level", "security"),
    ("disable", "row", "level", "security"),
    ("enable", "rule"),
    ("enable", "always", "rule"),
    ("enable", "replica", "rule"),
    ("disable", "rule"),
    ("force", "row"),
    ("no", "force"),
    ("replica", "identity"),
)
"""What ALTER TABLE can do there, and cannot do here."""

TRIGGER_STATES = {"enable": "O", "disable": "D", "enable replica": "R", "enable always": "A"}

OF_CREATE = ("constraint", "default", "procedural", "trusted")
"""Words that begin a kind of object only after CREATE."""

OF_DISKS = (("cluster", "on"), ("set", "without", "cluster"), ("set", "without", "oids"), ("set", "tablespace"))
OF_LOGS = (("set", "logged"), ("set", "unlogged"), ("set", "access", "method"))


class Altering(Creating):
    """Parser for statements that alter or drop existing objects."""

    def alter(self) -> Definition:
        at = self.next.at
        self.expect("alter")
        self.refuse_by_name("ALTER", at)
        if self.take("default", "privileges"):
            return self.default_privileges(at)
        if self.is_word("system") or self.is_word("large", "object"):
            raise unsupported(f"ALTER {self.next.text.upper()}", position=at + 1)
        kind = self._kind(*MEMBER_KINDS, "user", "group")
        if kind in MEMBER_KINDS:
            return self.alter_member(kind, at)
        if kind in RELATIONS:
            return self._relation(kind, at)
        if kind in ("role", "user", "group"):
            if self.ahead().text != "rename":
                return self.alter_role(at)
            kind = "role"
        name = (self.name(),)
        if kind == "database" and not (self.is_word("rename") or self.is_word("owner")):
            raise unsupported("ALTER DATABASE other than RENAME TO and OWNER TO", position=at + 1)
        return Alter(kind, name, (self._of_any(),), at)

    def _kind(self, *others: str) -> str:
        """Read the words that name a kind of object."""
        kinds = (*others, *RELATIONS, "schema", "database", "role")
        return next((kind for kind in kinds if self.take(*kind.split())), "") or self.refuse()

    def _relation(self, kind: str, at: int) -> Alter | AlterSequence:
        if self.is_word("all", "in"):
            raise unsupported("moving all tables of a tablespace", position=at + 1)
        if_exists = self.take("if", "exists")
        self.take("only")
        name = self.names()
        self.take_mark("*")
        if kind == "sequence" and (options := self.sequence_options()):
            return AlterSequence(name, options, at, if_exists)
        first = self._action()
        if isinstance(first, Rename | RenameColumn | RenameConstraint | SetSchema):
            return Alter(kind, name, (first,), at, if_exists)
        actions: list[Action] = [first]
        while self.take_mark(","):
            actions.append(self._action())
        return Alter(kind, name, tuple(actions), at, if_exists)

    def _of_any(self) -> Action:
        """What can be said of all kinds."""
        if self.take("rename", "to"):
            return Rename(self.name())
        if self.take("owner", "to"):
            return SetOwner(self.role_name())
        return self.refuse()

    # --- tables and their like --------------------------------------------------------------------------------

    def _action(self) -> Action:
        at = self.next.at
        for clause, enabled in TRIGGER_STATES.items():
            if self.take(*clause.split(), "trigger"):
                group = self.one_of("all", "user") if enabled in "OD" else ""
                return EnableTrigger(enabled, "" if group else self.name(), group == "all")
        for words in NOT_OF_TABLES:
            if self.is_word(*words):
                raise unsupported(f"ALTER TABLE … {' '.join(words).upper()}", position=at + 1)
        if self.take("add"):
            return self._add()
        if self.take("drop"):
            return self._drop_part()
        if self.take("alter", "constraint"):
            name = self.name()
            deferrable, deferred, _ = self.timing()
            return AlterConstraint(name, deferrable, deferred)
        if self.take("alter"):
            self.take("column")
            return self._column_action(self._column_name())
        if self.take("validate", "constraint"):
            return ValidateConstraint(self.name())
        if self.take("set", "schema"):
            return SetSchema(self.name())
        if self.is_word("rename") and not self.is_word("rename", "to"):
            return self._rename_part()
        return self._tuned() or self._of_any()

    def _tuned(self) -> Tune | SetSharding | None:
        for words in (*OF_DISKS, *OF_LOGS):
            if self.take(*words):
                if words[-1] == "method":
                    self.table_method()
                elif words[-1] in ("on", "tablespace"):
                    self.name()
                return Tune(" ".join(words))
        if self.is_word("set") or self.is_word("reset"):
            word = self.advance().text
            _, sharding = self.table_parameters()
            return SetSharding(sharding, word == "reset") if sharding else Tune(f"{word} storage parameters")
        return None

    def _column_name(self) -> str:
        if self.next.kind is Kind.INTEGER:  # of an index without names
            return self.advance().text
        return self.name()

    def _add(self) -> Action:
        if self.starts_constraint():
            return AddConstraint(self.table_constraint())
        self.take("column")
        if_not_exists = self.take("if", "not", "exists")
        return AddColumn(self.column(), if_not_exists)

    def _drop_part(self) -> Action:
        is_constraint = self.take("constraint")
        if not is_constraint:
            self.take("column")
        if_exists = self.take("if", "exists")
        name = self.name()
        cascade = self._cascades()
        return (DropConstraint if is_constraint else DropColumn)(name, if_exists, cascade)

    def _rename_part(self) -> Action:
        self.expect("rename")
        is_constraint = self.take("constraint")
        if not is_constraint:
            self.take("column")
        old = self.name()
        self.expect("to")
        return (RenameConstraint if is_constraint else RenameColumn)(old, self.name())

    def _column_action(self, column: str) -> Action:
        at = self.next.at
        if self.take("set", "data", "type") or self.take("type"):
            type_ = self.type_name()
            collation = self.names() if self.take("collate") else ()
            return SetType(column, type_, self.expression() if self.take("using") else None, at, collation)
        if self.take("set", "default"):
            return SetDefault(column, self.expression())
        if self.take("drop", "default"):
            return SetDefault(column, None)
        if self.take("set", "not", "null"):
            return SetNotNull(column, True)
        if self.take("drop", "not", "null"):
            return SetNotNull(column, False)
        if self.take("drop", "expression"):
            return DropExpression(column, self.take("if", "exists"))
        if self.take("drop", "identity"):
            return DropIdentity(column, self.take("if", "exists"))
        if self.take("add", "generated"):
            always = not self.take("by", "default")
            if always:
                self.expect("always")
            self.expect("as", "identity")
            options = self.in_brackets(self.sequence_options) if self.is_mark("(") else ()
            return SetIdentity(column, always, options, True)
        if self.take("set", "statistics"):
            self.integer()
            return Tune("set statistics")
        if self.take("set", "storage") or self.take("set", "compression"):
            self.label()
            return Tune("set storage")
        if (self.is_word("set") or self.is_word("reset")) and self.ahead().text == "(":
            word = self.advance().text
            self.parameter_list()
            return Tune(f"{word} storage parameters")
        return self._identity_changed(column)

    def _identity_changed(self, column: str) -> SetIdentity:
        """`SET GENERATED ALWAYS SET START WITH 5 RESTART`"""
        always: bool | None = None
        options: list[SequenceOption] = []
        place = self.place
        while self.is_word("set") or self.is_word("restart"):
            if self.take("set", "generated"):
                always = not self.take("by", "default")
                if always:
                    self.expect("always")
                continue
            self.take("set")
            options.append(self.sequence_option() or self.refuse())
        return SetIdentity(column, always, tuple(options), False) if self.place != place else self.refuse()

    # --- DROP and the rest ------------------------------------------------------------------------------------

    def _cascades(self) -> bool:
        return self.one_of("cascade", "restrict") == "cascade"

    def drop(self) -> Definition:
        at = self.next.at
        if self.is_word("drop", "owned"):
            return self.owned()
        self.expect("drop")
        self.take("procedural")
        others = (*(" ".join(words) for words in KINDS if words[0] not in OF_CREATE), *MEMBER_KINDS)
        kind = self._kind(*others, "user", "group")
        if kind in others:
            return self.drop_members(kind, at)
        kind = "role" if kind in ("user", "group") else kind
        if kind == "index":
            self.take("concurrently")
        if_exists = self.take("if", "exists")
        if kind in RELATIONS:
            return Drop(kind, self.listed(self.names), at, if_exists, self._cascades())
        if kind == "schema":
            names = self.listed(self.name)
            return Drop(kind, tuple((name,) for name in names), at, if_exists, self._cascades())
        if kind == "role":
            return Drop(kind, tuple((role.name,) for role in self.role_names()), at, if_exists)
        name = self.name()
        self.take("with")
        if force := self.is_mark("("):
            self.in_brackets(lambda: self.listed(lambda: self.expect("force")))
        return Drop(kind, ((name,),), at, if_exists, force=force)

    def truncate(self) -> Truncate:
        at = self.next.at
        self.expect("truncate")
        self.take("table")
        tables = self.listed(self._table_to_change)
        restart = self.one_of("restart", "continue")
        if restart:
            self.expect("identity")
        return Truncate(tables, restart == "restart", self._cascades(), at)

    def _table_to_change(self) -> Names:
        self.take("only")
        found = self.names()
        self.take_mark("*")
        return found

    def comment(self) -> Comment | CommentOnMember:
        at = self.next.at
        self.expect("comment", "on")
        self.refuse_by_name("COMMENT ON", at)
        kind = self._kind(*MEMBER_KINDS, "column", "constraint")
        if kind in MEMBER_KINDS:
            target = self.member_name(kind)
            self.expect("is")
            return CommentOnMember(kind, target, None if self.take("null") else self.string(), at)
        name = self.names()
        on: Names = ()
        if kind == "constraint":
            self.expect("on")
            if self.take("domain"):
                raise unsupported("COMMENT ON CONSTRAINT … ON DOMAIN", position=at + 1)
            on = self.names()
        self.expect("is")
        return Comment(kind, name, None if self.take("null") else self.string(), at, on)
