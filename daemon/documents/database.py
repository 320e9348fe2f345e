"""SQL over HTTP, for clients that do not use the PostgreSQL protocol."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class QueryColumn(TypedDict):
    """A column of a result."""

    name: str  # Column name; not necessarily unique
    type: str  # PostgreSQL type name, such as int4, text or timestamptz; _text means text[]


class QueryResult(TypedDict):
    """The result of a statement. A large result arrives in parts, and only the first part has the columns."""

    columns: list[QueryColumn] | None  # Null in later parts, and if the statement returns no result set
    rows: list[list[str | int | float | bool | None]]  # Numbers and booleans as JSON; others as PostgreSQL text
    tag: str | None  # Command tag, such as "INSERT 0 1"; null if more parts follow
    notices: list[str]  # Notices and warnings from the database
    hex: NotRequired[bool]  # True if the rows are COPY output that is binary or not UTF-8, each written as a bytea


class DatabaseUrl(TypedDict):
    """Connection URLs for PostgreSQL clients."""

    url: str  # Unix socket URL for the local owner; needs no password
    tcp: str  # TCP URL; refers to a password file that only the owner can read


class AppLogin(TypedDict):
    """The role and the database in an app's DATABASE_URL."""

    app: str  # Name of the app
    role: str  # Role that it logs in as; apps that share a database have the same one
    database: str  # Database that it connects to


class DatabaseLogins(TypedDict):
    """This node's SQL address, and the logins of the apps."""

    host: str  # Host name or IP address, without brackets
    port: int  # TCP port
    loopback: bool  # Whether only programs on this node's machine can connect
    apps: list[AppLogin]  # Apps that have a database, by name


class DatabasePassword(TypedDict):
    """The generated password of a role."""

    password: str  # An app's is valid at every node, and the superuser's only at this one


class ImportedColumn(TypedDict):
    """A column that was filled from a CSV file."""

    name: str  # its name in the table
    type: str  # its SQL type


class Imported(TypedDict):
    """A CSV file that was loaded into a table."""

    table: str  # name of the table, as SQL writes it
    created: bool  # whether the table is new
    rows: int  # number of rows that were added
    columns: list[ImportedColumn]  # in the order of the file


class ImportedUpload(Imported):
    """An uploaded CSV file that was loaded into a table."""

    notes: list[str]  # Warnings, and decisions about the file's layout and types
