"""Translates SQL from another dialect to PostgreSQL's, as in `--from mysql`.

sqlglot supports about thirty dialects. A construct that it cannot translate causes an error and is never dropped.
"""

from __future__ import annotations

import argparse

from mesh.errors import UsageError


def takes_dialect(parser: argparse.ArgumentParser) -> None:
    """Have the command take `--from`."""
    parser.add_argument(
        "--from",
        dest="dialect",
        metavar="DIALECT",
        default="",
        help="translate the SQL from this dialect, such as mysql or sqlite",
    )


def translated(text: str, dialect: str) -> str:
    """A script for PostgreSQL; with "" the text itself.

    Raises:
        UsageError: Nobody knows such a database, its SQL cannot be read, or PostgreSQL has nothing like it.
    """
    if not dialect:
        return text
    from sqlglot import Dialect, ErrorLevel, exp, parse
    from sqlglot.errors import SqlglotError

    if Dialect.get(dialect) is None:
        known = ", ".join(sorted(name for name in Dialect.classes if name))
        raise UsageError(f"unknown SQL dialect {dialect!r}", hint=f"choose one of {known}")
    try:
        statements = [statement for statement in parse(text, read=dialect) if statement is not None]
        for statement in statements:
            if isinstance(statement, exp.Create) and (told := statement.args.get("properties")) is not None:
                # How a table is stored (ENGINE=InnoDB) is that database's own business.
                told.set("expressions", [each for each in told.expressions if isinstance(each, exp.TemporaryProperty)])
        found = [statement.sql("postgres", unsupported_level=ErrorLevel.RAISE) for statement in statements]
    except SqlglotError as error:
        raise UsageError(f"cannot translate the SQL from {dialect} to PostgreSQL", why=str(error)) from error
    return ";\n".join(found)
