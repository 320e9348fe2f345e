"""Parse CREATE ROLE, ALTER ROLE, GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.

Source: PostgreSQL 15, `gram.y` (CreateRoleStmt, AlterRoleStmt, GrantStmt, GrantRoleStmt, ReassignOwnedStmt).
"""

from __future__ import annotations

from query.errors import SqlError, unsupported
from query.parse.definition_tree import (
    AlterDefaultPrivileges,
    AlterRole,
    AlterRoleSetting,
    CreateRole,
    Definition,
    Grant,
    GrantRole,
    Privilege,
    ReassignOwned,
    RoleOption,
)
from query.parse.functions import Functions
from query.parse.table_tree import Names, RoleName
from query.parse.tokens import Kind
from query.parse.tree import TypeName

SESSION_ROLES = ("current_user", "current_role", "session_user")

ATTRIBUTES = ("superuser", "login", "createdb", "createrole", "inherit", "bypassrls", "replication")

WITH_MEMBERS = {("in", "role"): "in role", ("in", "group"): "in role", ("role",): "role", ("user",): "role"}

IN_SCHEMA = ("tables", "sequences", "functions", "procedures", "routines")

DEFAULT_KINDS = {
    "tables": "relation",
    "sequences": "sequence",
    "functions": "function",
    "routines": "function",
    "types": "type",
    "schemas": "schema",
}

NOT_GRANTED = (
    ("procedure", "domain", "language", "tablespace", "parameter"),
    (("foreign", "data"), ("foreign", "server"), ("large", "object")),
)
"""Kinds of objects that are not here, by one word and by two."""


class Roles(Functions):
    """Parser for statements about roles and privileges."""

    def role_name(self) -> RoleName:
        if word := self.one_of(*SESSION_ROLES):
            return RoleName("current_user" if word == "current_role" else word, True)
        at = self.next.at
        name = self.name()
        if name == "none":
            raise SqlError("42939", 'role name "none" is reserved', position=at + 1)
        return RoleName(name, name == "public")

    def role_names(self) -> tuple[RoleName, ...]:
        return self.listed(self.role_name)

    def create_role(self, at: int) -> CreateRole:
        word = self.one_of("role", "user", "group") or self.refuse()
        name = self.role_name()
        if name.is_keyword:
            raise SqlError("42939", f'role name "{name.name}" is reserved', position=at + 1)
        self.take("with")
        options = self._role_options()
        if word == "user" and not any(option.name == "login" for option in options):
            options = (*options, RoleOption("login", True, at))
        return CreateRole(name.name, options, at)

    def alter_role(self, at: int) -> Definition:
        """From the role's name on; renaming is read by whoever reads that for all kinds."""
        name = RoleName("", True) if self.take("all") else self.role_name()
        if self.is_word("in", "database"):
            raise unsupported("ALTER ROLE IN DATABASE", position=self.next.at + 1)
        if self.take("reset"):
            return AlterRoleSetting(name, "" if self.take("all") else self.parameter_name(), None, at)
        if self.take("set"):
            found = self.assignment(at, local=False)
            return AlterRoleSetting(name, found.name, found.values, at)
        if self.is_word("add", "user") or self.is_word("drop", "user"):
            revoke = self.advance().text == "drop"
            self.advance()
            return GrantRole((name.name,), self.role_names(), at, revoke)
        self.take("with")
        return AlterRole(name, self._role_options(), at)

    def _role_options(self) -> tuple[RoleOption, ...]:
        found: list[RoleOption] = []
        while (option := self._role_option()) is not None:
            if any(other.name == option.name for other in found):
                raise SqlError("42601", "conflicting or redundant options", position=option.at + 1)
            found.append(option)
        return tuple(found)

    def _role_option(self) -> RoleOption | None:
        token = self.next
        if token.kind is not Kind.WORD:
            return None
        if token.text.removeprefix("no") in ATTRIBUTES:
            self.advance()
            return RoleOption(token.text.removeprefix("no"), not token.text.startswith("no"), token.at)
        if self.take("encrypted", "password") or self.take("password"):
            return RoleOption("password", None if self.take("null") else self.string(), token.at)
        if self.take("unencrypted"):
            hint = "Remove UNENCRYPTED to store the password in encrypted form instead."
            raise SqlError("0A000", "UNENCRYPTED PASSWORD is no longer supported", hint=hint, position=token.at + 1)
        if self.take("connection", "limit"):
            return RoleOption("connection limit", self.integer(), token.at)
        if self.take("valid", "until"):
            return RoleOption("valid until", self.string(), token.at)
        if self.take("sysid"):
            self.integer()
            return RoleOption("sysid", None, token.at)
        if self.take("admin"):
            return RoleOption("admin", self.role_names(), token.at)
        for words, name in WITH_MEMBERS.items():
            if self.take(*words):
                return RoleOption(name, self.role_names(), token.at)
        return None

    # --- who may ----------------------------------------------------------------------------------------------

    def grant(self) -> Grant | GrantRole:
        """GRANT or REVOKE."""
        at = self.next.at
        revoke = self.advance().text == "revoke"
        grant_option = revoke and self.take("grant", "option", "for")
        if revoke and self.take("admin", "option", "for"):
            raise unsupported("ADMIN OPTION", position=at + 1)
        privileges = self._privileges()
        if not self.take("on"):
            return self._grant_role(privileges, at, revoke=revoke)
        arguments: list[tuple[TypeName, ...] | None] = []
        is_kind = self.ahead().kind in (Kind.WORD, Kind.NAME) and self.ahead().text not in ("to", "from")
        if is_kind and self.one_of("function", "routine"):
            functions = self.listed(self.signature)
            kind, objects = "function", tuple(each.name for each in functions)
            arguments += (each.arguments for each in functions)
        else:
            kind, objects = self._objects(at)
        self.expect("from" if revoke else "to")
        roles = self.listed(self._grantee)
        if not revoke:
            grant_option = self.take("with", "grant", "option")
        if self.take("granted", "by") and self.role_name() != RoleName("current_user", True):
            raise unsupported("GRANTED BY other than CURRENT_USER", position=at + 1)
        cascade = revoke and self.one_of("cascade", "restrict") == "cascade"
        return Grant(privileges, kind, objects, roles, at, revoke, grant_option, cascade, tuple(arguments))

    def default_privileges(self, at: int) -> AlterDefaultPrivileges:
        """Parse what follows ALTER DEFAULT PRIVILEGES."""
        roles: tuple[RoleName, ...] = ()
        schemas: tuple[str, ...] = ()
        while self.is_word("for") or self.is_word("in"):
            option = self.advance()
            if roles if option.text == "for" else schemas:
                raise SqlError("42601", "conflicting or redundant options", position=option.at + 1)
            if option.text == "for":
                roles = self.role_names() if self.one_of("role", "user") else self.refuse()
            else:
                self.expect("schema")
                schemas = self.listed(self.name)
        revoke = (self.one_of("grant", "revoke") or self.refuse()) == "revoke"
        grant_option = revoke and self.take("grant", "option", "for")
        privileges = self._privileges()
        self.expect("on")
        kind = DEFAULT_KINDS[self.one_of(*DEFAULT_KINDS) or self.refuse()]
        self.expect("from" if revoke else "to")
        grantees = self.listed(self._grantee)
        if revoke:
            self.one_of("cascade", "restrict")
        else:
            grant_option = self.take("with", "grant", "option")
        action = Grant(privileges, kind, (), grantees, at, revoke, grant_option)
        return AlterDefaultPrivileges(roles, schemas, action, at)

    def _grantee(self) -> RoleName:
        self.take("group")
        return self.role_name()

    def _privileges(self) -> tuple[Privilege, ...]:
        if self.take("all"):
            self.take("privileges")
            return (Privilege("all", self.column_names() if self.is_mark("(") else ()),)
        return self.listed(self._privilege)

    def _privilege(self) -> Privilege:
        if self.next.kind is Kind.WORD and self.next.text in ("select", "references", "create"):
            name = self.advance().text
        else:
            name = self.name()
        return Privilege(name, self.column_names() if self.is_mark("(") else ())

    def _grant_role(self, privileges: tuple[Privilege, ...], at: int, *, revoke: bool) -> GrantRole:
        self.expect("from" if revoke else "to")
        members = self.role_names()
        if self.is_word("with", "admin"):
            raise unsupported("ADMIN OPTION", position=at + 1)
        if self.take("granted", "by"):
            self.role_name()
        if revoke:
            self.one_of("cascade", "restrict")
        return GrantRole(tuple(privilege.name for privilege in privileges), members, at, revoke)

    def _objects(self, at: int) -> tuple[str, tuple[Names, ...]]:
        if self.take("all"):
            kind = self.one_of(*IN_SCHEMA) or self.refuse()
            self.expect("in", "schema")
            return kind, self.listed(self.names)
        single, double = NOT_GRANTED
        if any(self.is_word(*words) for words in double) or (
            self.next.kind is Kind.WORD and self.next.text in single and self.ahead().kind in (Kind.WORD, Kind.NAME)
        ):
            raise unsupported(f"GRANT or REVOKE on a {self.next.text}", position=at + 1)
        kind = "table"
        if self.ahead().kind in (Kind.WORD, Kind.NAME) and self.ahead().text not in ("to", "from"):
            kind = self.one_of("table", "sequence", "schema", "database", "type") or self.refuse()
        return kind, self.listed(self.names)

    def owned(self) -> ReassignOwned:
        """REASSIGN OWNED, or DROP OWNED."""
        at = self.next.at
        reassign = self.advance().text == "reassign"
        self.expect("owned", "by")
        roles = self.role_names()
        if reassign:
            self.expect("to")
            return ReassignOwned(roles, self.role_name(), at)
        return ReassignOwned(roles, None, at, self.one_of("cascade", "restrict") == "cascade")
