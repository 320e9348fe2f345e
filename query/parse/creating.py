"""Parse CREATE statements.

Source: PostgreSQL 15, `gram.y` (CreateStmt, IndexStmt, ViewStmt, CreateSeqStmt, CreateSchemaStmt, CreatedbStmt).
"""

from __future__ import annotations

from dataclasses import replace

from query.errors import SqlError, Unsupported, unsupported
from query.parse.command_tree import Execute
from query.parse.definition_tree import (
    CreateDatabase,
    CreateIndex,
    CreateMaterializedView,
    CreateSchema,
    CreateSequence,
    CreateTable,
    CreateTableAs,
    CreateView,
    Definition,
    IndexKey,
    Refresh,
    SchemaElement,
)
from query.parse.members import Members
from query.parse.table_tree import Names, ShardOptions
from query.parse.tokens import Kind
from query.parse.tree import Query, SortKey, Values

NOT_HERE = """access method;aggregate;cast;collation;constraint trigger;conversion;default conversion;domain;
    event trigger;foreign data wrapper;foreign table;language;operator;operator class;operator family;policy;
    procedural language;procedure;publication;rule;server;statistics;subscription;tablespace;text search configuration;
    text search dictionary;text search parser;text search template;transform;trusted language;user mapping"""
"""What PostgreSQL has and this database has not."""

KINDS = sorted((tuple(kind.split()) for kind in NOT_HERE.split(";")), key=len, reverse=True)

INDEX_METHODS = ("btree", "hash", "gin", "gist", "brin")
"""An index is ordered here in any case, and finds what a hash index would."""


class Creating(Members):
    """Parser for CREATE statements."""

    def create(self) -> Definition | Execute:
        at = self.next.at
        self.expect("create")
        replace = self.take("or", "replace")
        self.refuse_by_name("CREATE", at)
        if self.take("function"):
            return self.create_function(at, replaces=replace)
        if self.take("trigger"):
            return self.create_trigger(at, replaces=replace)
        if replace and not (self.is_word("view") or self.next.text in ("temp", "temporary", "recursive")):
            self.refuse()
        temporary = bool(self.one_of("temporary", "temp"))
        if self.is_word("global") or self.is_word("local"):
            self.advance()
            temporary = bool(self.one_of("temporary", "temp")) or self.refuse()
        elif not temporary:
            self.take("unlogged")
        if self.take("table"):
            return self._table(at, temporary=temporary)
        if self.take("sequence"):
            if_not_exists = self.take("if", "not", "exists")
            return CreateSequence(self.names(), self.sequence_options(), at, if_not_exists, temporary)
        if self.is_word("view") or self.is_word("recursive"):
            return self._view(at, replace=replace, temporary=temporary)
        if temporary:
            self.refuse()
        if self.take("type"):
            return self.create_type(at)
        if self.take("extension"):
            return self.create_extension(at)
        if self.take("materialized", "view"):
            return self._materialized_view(at)
        if self.is_word("index") or self.is_word("unique"):
            return self._index(at)
        if self.take("schema"):
            return self._schema(at)
        if self.take("database"):
            return self._database(at)
        return self.create_role(at)

    def refuse_by_name(self, verb: str, at: int) -> None:
        """Raises 0A000 if something comes next that PostgreSQL has, and this database has not."""
        for kind in KINDS:
            if self.is_word(*kind):
                raise unsupported(f"{verb} {' '.join(kind).upper()}", position=at + 1)

    # --- tables -----------------------------------------------------------------------------------------------

    def execute(self) -> Execute:
        raise NotImplementedError

    def _table(self, at: int, *, temporary: bool) -> CreateTable | CreateTableAs | Execute:
        if_not_exists = self.take("if", "not", "exists")
        at = self.next.at
        name = self.names()
        if self.take("of"):
            raise unsupported("CREATE TABLE OF type", position=at + 1)
        if self.is_word("partition", "of"):
            raise unsupported("a partitioned table", position=at + 1)
        if self._has_only_names():
            columns = self.column_names() if self.is_mark("(") else ()
            parameters, sharding, on_commit = self._behind_table(at)
            self.expect("as")
            executed = self.execute() if self.is_word("execute") else None
            query = self.query() if executed is None else Query(Values((), at), at)
            with_data = self._with_data()
            made = CreateTableAs(
                name, columns, query, with_data, at, temporary, if_not_exists, on_commit, parameters, sharding
            )
            return made if executed is None else replace(executed, into=made)
        self.expect_mark("(")
        elements = () if self.is_mark(")") else self.listed(self.element)
        self.expect_mark(")")
        parameters, sharding, on_commit = self._behind_table(at)
        return CreateTable(name, elements, at, temporary, if_not_exists, on_commit, parameters, sharding)

    def _with_data(self) -> bool:
        return self.take("with", "data") or not self.take("with", "no", "data")

    def _has_only_names(self) -> bool:
        """Whether it is a table made AS a query."""
        if not self.is_mark("("):
            return True
        return self.ahead(2).text in (",", ")") and self.ahead().kind in (Kind.WORD, Kind.NAME)

    def table_method(self) -> None:
        """The name of a table's access method; PostgreSQL comes with one."""
        at = self.next.at
        if (method := self.name()) != "heap":
            raise unsupported(f"the table access method {method}", position=at + 1)

    def _behind_table(self, at: int) -> tuple[Names, ShardOptions, str]:
        if self.is_word("inherits"):
            raise unsupported("table inheritance", position=at + 1)
        if self.is_word("partition", "by"):
            raise unsupported("a partitioned table", position=at + 1)
        if self.take("using"):
            self.table_method()
        has_parameters = not self.take("without", "oids") and self.take("with")
        parameters, sharding = self.table_parameters() if has_parameters else ((), ())
        on_commit = ""
        if self.take("on", "commit"):
            on_commit = "drop" if self.take("drop") else "delete rows" if self.take("delete") else ""
            if on_commit != "drop":
                self.expect(*([] if on_commit else ["preserve"]))
                self.expect("rows")
        if self.take("tablespace"):
            self.name()
        return parameters, sharding, on_commit

    # --- indexes and views ------------------------------------------------------------------------------------

    def _index(self, at: int) -> CreateIndex:
        unique = self.take("unique")
        self.expect("index")
        concurrently = self.take("concurrently")
        if_not_exists = self.take("if", "not", "exists")
        name = "" if self.is_word("on") else self.name()
        if if_not_exists and not name:
            self.refuse()
        self.expect("on")
        self.take("only")
        table = self.names()
        method = self.name() if self.take("using") else "btree"
        if method not in INDEX_METHODS:
            raise unsupported(f"the index access method {method}", position=at + 1)
        keys = self.in_brackets(lambda: self.listed(self._index_key))
        included = self.column_names() if self.take("include") else ()
        if self.take("nulls", "not", "distinct"):
            raise unsupported("NULLS NOT DISTINCT", position=at + 1)
        self.take("nulls", "distinct")
        options = self.parameter_list() if self.take("with") else ()
        if self.take("tablespace"):
            self.name()
        where = self.expression() if self.take("where") else None
        return CreateIndex(name, table, keys, at, unique, where, if_not_exists, concurrently, included, method, options)

    def _index_key(self) -> IndexKey:
        """A column, a call, or any expression in brackets; then the operators to order by, and the order."""
        key = self.operand()
        operators: Names = ()
        if self.next.kind in (Kind.WORD, Kind.NAME) and self.next.text not in ("asc", "desc", "nulls"):
            operators = self.names()
        parameters = self.parameter_list() if operators and self.is_mark("(") else ()
        descending = self.one_of("asc", "desc") == "desc"
        nulls_first = None
        if self.take("nulls"):
            nulls_first = (self.one_of("first", "last") or self.refuse()) == "first"
        return IndexKey(SortKey(key, descending, nulls_first), operators, parameters)

    def _view(self, at: int, *, replace: bool, temporary: bool) -> CreateView:
        if self.is_word("recursive"):
            raise unsupported("CREATE RECURSIVE VIEW", position=at + 1)
        self.expect("view")
        name = self.names()
        columns = self.column_names() if self.is_mark("(") else ()
        parameters = self.storage_parameters()
        self.expect("as")
        query = self.query()
        check = ""
        if self.take("with"):
            check = self.one_of("local", "cascaded") or "cascaded"
            self.expect("check", "option")
        return CreateView(name, columns, query, at, replace, temporary, check, parameters)

    def _materialized_view(self, at: int) -> CreateMaterializedView:
        if_not_exists = self.take("if", "not", "exists")
        name = self.names()
        columns = self.column_names() if self.is_mark("(") else ()
        if self.take("using"):
            self.table_method()
        parameters, sharding = self.table_parameters() if self.take("with") else ((), ())
        if sharding:
            raise Unsupported("0A000", "a sharded materialized view is not supported", position=at + 1)
        if self.take("tablespace"):
            self.name()
        self.expect("as")
        query = self.query()
        table = CreateTableAs(name, columns, query, self._with_data(), at, False, if_not_exists, "", parameters)
        return CreateMaterializedView(table, at)

    def refresh(self) -> Refresh:
        at = self.next.at
        self.expect("refresh", "materialized", "view")
        concurrently = self.take("concurrently")
        return Refresh(self.names(), concurrently, self._with_data(), at)

    # --- what holds them --------------------------------------------------------------------------------------

    def _schema(self, at: int) -> CreateSchema:
        if_not_exists = self.take("if", "not", "exists")
        name = "" if self.is_word("authorization") else self.name()
        owner = self.role_name() if self.take("authorization") else None
        elements = []
        while self.is_word("create") or self.is_word("grant"):
            position = self.next.at + 1
            if if_not_exists:
                raise SqlError("0A000", "CREATE SCHEMA IF NOT EXISTS cannot include schema elements", position=position)
            element = self.create() if self.is_word("create") else self.grant()
            if not isinstance(element, SchemaElement):
                raise SqlError(
                    "42601", "syntax error: this statement is not allowed in CREATE SCHEMA", position=position
                )
            elements.append(element)
        return CreateSchema(name, owner, at, if_not_exists, tuple(elements))

    def _database(self, at: int) -> CreateDatabase:
        name = self.name()
        self.take("with")
        options: list[tuple[str, str]] = []
        while self.next.kind is Kind.WORD:
            option = self.advance().text
            if option == "connection":
                self.expect("limit")
                option = "connection limit"
            self.take_mark("=")
            if any(option == other for other, _ in options):
                raise SqlError("42601", "conflicting or redundant options", position=self.next.at + 1)
            options.append((option, "" if self.take("default") else self.plain_value()))
        return CreateDatabase(name, tuple(options), at)
