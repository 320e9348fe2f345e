"""Runs RAISE and ASSERT, and reads the items of GET STACKED DIAGNOSTICS."""

from __future__ import annotations

from query.backend import Notice
from query.errors import SqlError
from query.plpgsql import tree
from query.plpgsql.conditions import RaisedError, is_sqlstate, sqlstates_of
from query.plpgsql.frames import Frame

OPTION_FIELDS = {"column": "c", "constraint": "n", "datatype": "d", "table": "t", "schema": "s"}
ITEM_FIELDS = {
    "pg_exception_context": "W",
    "column_name": "c",
    "constraint_name": "n",
    "pg_datatype_name": "d",
    "table_name": "t",
    "schema_name": "s",
}
DEFAULT_SQLSTATES = {"exception": "P0001", "warning": "01000"}


async def run_raise(frame: Frame, statement: tree.Raise) -> None:
    """Raise an error, or send a notice."""
    given = {"errcode": statement.condition} if statement.condition else {}
    if statement.message:
        parts = [statement.message[0]]
        for argument, following in zip(statement.arguments, statement.message[1:], strict=True):
            text = await frame.text(argument)
            parts += ("<NULL>" if text is None else text, following)
        given["message"] = "".join(parts)
    for name, expression in statement.options:
        text = await frame.text(expression)
        if text is None:
            raise SqlError("22004", "RAISE statement option cannot be null")
        if name in given:
            raise SqlError("42601", f"RAISE option already specified: {name.upper()}")
        given[name] = text
    condition = given.get("errcode", "00000")
    sqlstate = condition if is_sqlstate(condition) else sqlstates_of(condition)[0]
    if sqlstate == "00000":
        sqlstate = DEFAULT_SQLSTATES.get(statement.level, sqlstate)
    message = given.get("message", given.get("errcode", "P0001" if statement.level == "exception" else "00000"))
    detail, hint = given.get("detail", ""), given.get("hint", "")
    if statement.level == "exception":
        fields = {letter: given[name] for name, letter in OPTION_FIELDS.items() if name in given}
        raise RaisedError(sqlstate, message, detail=detail, hint=hint, fields=fields)
    frame.host.notice(Notice(statement.level.upper(), sqlstate, message, detail, hint))


async def run_assert(frame: Frame, statement: tree.Assert) -> None:
    if not await frame.holds(statement.condition):
        message = None if statement.message is None else await frame.text(statement.message)
        raise SqlError("P0004", "assertion failed" if message is None else message)


def stacked_item(error: SqlError, name: str) -> str:
    if name in ITEM_FIELDS:
        return error.fields.get(ITEM_FIELDS[name], "")
    return {
        "returned_sqlstate": error.sqlstate,
        "message_text": error.what,
        "pg_exception_detail": error.detail,
        "pg_exception_hint": error.hint,
    }[name]
