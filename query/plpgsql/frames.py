"""The variables of one running function, and the evaluation of SQL that uses them."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from query.errors import SqlError, unsupported
from query.functions.arrays import set_element
from query.plpgsql import tree
from query.plpgsql.datums import (
    NULL_ROW,
    NULL_TEXT,
    Declared,
    Fields,
    converted,
    converted_field,
    fields_of,
    text_of,
    with_collation,
)
from query.resolution.types import format_type, type_of
from query.routines.host import Datum, Host, Result
from query.types import BOOL, INT4, JSONB, RECORD, Value, collation_for
from query.values.array_form import DIMENSIONS_MAX

BOOLEAN, INTEGER = Declared(BOOL), Declared(INT4)
TRUTH = Datum(BOOL, 0), Datum(BOOL, 1)

CONTEXT_CHARACTERS_MAX = 64 << 10
"""Deep recursion repeats the text of a statement at every level."""


def with_context(error: SqlError, line: str) -> SqlError:
    """Return a copy of an error with one more CONTEXT line. A cached plan may raise the original again."""
    copy = type(error).__new__(type(error), *error.args)
    vars(copy).update(vars(error))
    lines = "\n".join(filter(None, (error.fields.get("W"), line)))
    copy.fields = {**error.fields, "W": lines[:CONTEXT_CHARACTERS_MAX]}
    copy.rows = ()
    return copy


def within_sql(error: SqlError, text: str, context: str) -> SqlError:
    """Return an error of embedded SQL; its position refers to that text, which the client has not sent."""
    copy = with_context(error, "" if error.position else context)
    if error.position:
        copy.fields.update(p=str(error.position), q=text)
        copy.position = 0
    return copy


class Frame:
    """The stack frame of one PL/pgSQL call: its variables' values and types, and the current line.

    Args:
        title: Returns the name of the function for CONTEXT lines.
    """

    def __init__(self, host: Host, program: tree.Program, title: Callable[[], str]) -> None:
        self.host = host
        self.program = program
        self.values: list[Datum] = [NULL_TEXT] * len(program.variables)
        self.types: list[Declared] = [Declared(NULL_TEXT.type)] * len(program.variables)
        self.line = 0
        self.activity = ""
        """The end of the CONTEXT line, such as "at RAISE"."""
        self.row_count = 0
        self.collation = ""
        """That of the call's arguments. As in PostgreSQL, all its variables have it."""
        self._title = title
        self._found = len(program.header.parameters)
        self.define(self._found, TRUTH[0])

    def context_line(self) -> str:
        parts = ("PL/pgSQL function", self._title(), f"line {self.line}" if self.line else "", self.activity)
        return " ".join(filter(None, parts))

    def define(self, slot: int, value: Datum, type_: Declared | None = None) -> None:
        """Give a variable its type and first value."""
        self.types[slot] = type_ or Declared(value.type, value.typmod)
        self.values[slot] = value

    def set_found(self, found: bool) -> None:
        self.values[self._found] = TRUTH[found]

    def fields(self, variable: tree.Variable) -> Fields:
        """Return the fields of a row variable; those of a NULL row are NULL."""
        fields = self.values[variable.slot].fields
        if fields is None:
            fields = self.types[variable.slot].fields
        if fields is None:
            detail = "The tuple structure of a not-yet-assigned record is indeterminate."
            raise SqlError("55000", f'record "{variable.name}" is not assigned yet', detail=detail)
        return fields

    def _field_place(self, variable: tree.Variable, name: str) -> int:
        if self.types[variable.slot].type != RECORD:
            raise SqlError("42601", f'"{variable.name}.{name}" is not a known variable')
        for place, (each, _) in enumerate(self.fields(variable)):
            if each == name:
                return place
        raise SqlError("42703", f'record "{variable.name}" has no field "{name}"')

    def read(self, variable: tree.Variable, field: str = "") -> Datum:
        if not field:
            return self.values[variable.slot]
        place = self._field_place(variable, field)
        return self.fields(variable)[place][1]

    def read_collated(self, variable: tree.Variable) -> Datum:
        """Read a variable for a SQL statement, with the collation of its declaration or of the function's arguments."""
        found, declared = self.values[variable.slot], self.types[variable.slot]
        return with_collation(found, collation_for(found.type, declared.collation or self.collation))

    async def assign(self, target: tree.Target, value: Datum) -> None:
        variable, slot = target.variable, target.variable.slot
        if target.subscripts:
            value = await self._with_element(target, value)
        if target.field:
            place = self._field_place(variable, target.field)
            fields = list(self.fields(variable))
            fields[place] = target.field, await converted_field(self.host, value, fields[place][1])
            self.values[slot] = Datum(RECORD, None, fields=tuple(fields))
            return
        value = await converted(self.host, value, self.types[slot])
        if variable.not_null and value.value is None and value.fields is None:
            raise SqlError("22004", f'null value cannot be assigned to variable "{variable.name}" declared NOT NULL')
        self.values[slot] = value

    async def _with_element(self, target: tree.Target, value: Datum) -> Datum:
        array = self.read(target.variable, target.field)
        element = type_of(array.type).element
        if array.type == JSONB:
            raise unsupported("assignment to a jsonb subscript")
        if not element:
            what = f"cannot subscript type {format_type(array.type)} because it does not support subscripting"
            raise SqlError("42804", what)
        if (count := len(target.subscripts)) > DIMENSIONS_MAX:
            raise SqlError(
                "54000", f"number of array dimensions ({count}) exceeds the maximum allowed ({DIMENSIONS_MAX})"
            )
        places = [await self.integer(each) for each in target.subscripts]
        item = await converted(self.host, value, Declared(element, array.typmod))
        assert array.value is None or isinstance(array.value, bytes), "the stored form of an array"
        return Datum(array.type, set_element(array.value, item.value, *places), array.typmod)

    def is_row(self, targets: Sequence[tree.Target]) -> bool:
        """Tell whether a list of targets is one row or record variable."""
        return len(targets) == 1 and not targets[0].field and self.types[targets[0].variable.slot].type == RECORD

    async def assign_row(self, targets: Sequence[tree.Target], row: Datum) -> None:
        """Assign a row to a row variable, or its fields to scalar variables. Surplus targets become NULL."""
        if self.is_row(targets):
            await self.assign(targets[0], row)
            return
        fields = fields_of(row) or ()
        for place, target in enumerate(targets):
            if self.is_row((target,)):
                raise SqlError("42601", "record variable cannot be part of multiple-item INTO list")
            await self.assign(target, fields[place][1] if place < len(fields) else NULL_TEXT)

    async def evaluate(self, sql: tree.Sql) -> Datum:
        variables = VisibleVariables(self, sql)
        try:
            if sql.name and sql.name[-1] != "*" and (value := variables.find(sql.name)) is not None:
                return value
            return await self.host.evaluate(sql.text, variables)
        except SqlError as error:
            raise within_sql(error, sql.text, sql.context) from None

    async def scalar(self, sql: tree.Sql, type_: Declared) -> Value:
        return (await converted(self.host, await self.evaluate(sql), type_)).value

    async def holds(self, condition: tree.Sql) -> bool:
        return bool(await self.scalar(condition, BOOLEAN))

    async def integer(self, sql: tree.Sql) -> int | None:
        value = await self.scalar(sql, INTEGER)
        return None if value is None else int(value)

    async def text(self, sql: tree.Sql) -> str | None:
        return text_of(self.host, await self.evaluate(sql))

    async def execute(self, query: tree.Sql | tree.Dynamic, *, limit: int | None = None) -> Result:
        """Run a statement, or the statements in a computed string."""
        if isinstance(query, tree.Sql):
            try:
                return await self.host.execute(query.text, VisibleVariables(self, query), limit=limit)
            except SqlError as error:
                raise within_sql(error, query.text, query.context) from None
        text = await self.text(query.text)
        if text is None:
            raise SqlError("22004", "query string argument of EXECUTE is null")
        parameters = UsingValues([await self.evaluate(each) for each in query.using])
        try:
            return await self.host.execute_script(text, parameters)
        except SqlError as error:
            raise within_sql(error, text, f'SQL statement "{text}"') from None


class VisibleVariables:
    """Looks up the PL/pgSQL variables that are in scope for one SQL statement of a function body."""

    __slots__ = ("_frame", "_sql", "on_conflict")

    def __init__(self, frame: Frame, sql: tree.Sql) -> None:
        self._frame = frame
        self._sql = sql
        self.on_conflict = frame.program.on_conflict

    def find(self, parts: tuple[str, ...]) -> Datum | None:
        found = self._sql.names.find(parts, self._sql.at)
        if found is None:
            return None
        frame, (variable, rest) = self._frame, found
        if not rest:
            return frame.read_collated(variable)
        if len(rest) > 1 or frame.types[variable.slot].type != RECORD:
            return None
        if rest == ("*",):
            return Datum(NULL_ROW.type, None, fields=frame.fields(variable))
        return frame.read(variable, rest[0])


class UsingValues:
    """The USING values of a PL/pgSQL EXECUTE, which the dynamic statement reads as $1, $2, …."""

    def __init__(self, values: Sequence[Datum]) -> None:
        self._values: dict[tuple[str, ...], Datum] = {(f"${number}",): value for number, value in enumerate(values, 1)}

    def find(self, parts: tuple[str, ...]) -> Datum | None:
        return self._values.get(parts)
