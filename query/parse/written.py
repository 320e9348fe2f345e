"""Convert expression syntax trees back to SQL text, for storage in the catalog and for display.

Parsing the text gives the same tree, apart from positions. Operator expressions are parenthesized, so precedence does
not matter. The entry point is `query.parse.written_queries.written`.

Source: PostgreSQL 15, `ruleutils.c`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from query.parse import tree
from query.parse.words import NOT_OF_FUNCTIONS, OF_FUNCTIONS, RESERVED

KEYWORDS = RESERVED | OF_FUNCTIONS | NOT_OF_FUNCTIONS

LIKE_CALLS = frozenset({"coalesce", "greatest", "grouping", "least", "nullif"})
"""Functions whose names are keywords, and that are called as all others are."""

TYPES_TO_QUOTE = frozenset({"bit", "char", "character", "double", "interval", "national", "nchar", "setof", "time"})
TYPE_WORDS = frozenset(
    {"bit varying", "character varying", "double precision", "time with time zone", "timestamp with time zone"}
)

_PLAIN = re.compile(r"[a-z_][a-z0-9_]*\Z")


def quoted(name: str) -> str:
    """A name as a statement has it: in quotes if it needs them."""
    if _PLAIN.match(name) and name not in KEYWORDS:
        return name
    return '"' + name.replace('"', '""') + '"'


def qualified(parts: Iterable[str]) -> str:
    """`schema.table`"""
    return ".".join(map(quoted, parts))


def string(text: str) -> str:
    """A string as a literal."""
    return "'" + text.replace("'", "''") + "'"


class ExpressionWriter:
    """Converts expressions to SQL text. The subclass `QueryWriter` handles subqueries."""

    def query(self, found: tree.Query) -> str:
        raise NotImplementedError

    def inner_query(self, found: tree.Query) -> str:
        """In brackets."""
        raise NotImplementedError

    def listed(self, items: Iterable[tree.Expression]) -> str:
        return ", ".join(map(self.expression, items))

    def expression(self, found: tree.Expression) -> str:
        match found:
            case tree.Name():
                parts = [*map(quoted, found.parts[:-1]), "*" if found.parts[-1] == "*" else quoted(found.parts[-1])]
                return ".".join(parts)
            case tree.Literal():
                return _literal(found)
            case tree.Parameter():
                return f"${found.number}"
            case tree.Call():
                return self.call(found)
            case tree.Cast():
                return f"{self._atom(found.operand)}::{self.type_name(found.type)}"
            case tree.Row():
                return f"ROW({self.listed(found.items)})"
            case tree.Array():
                if isinstance(found.items, tree.Query):
                    return f"ARRAY{self.inner_query(found.items)}"
                return f"ARRAY[{self.listed(found.items)}]"
            case tree.SubQuery():
                return f"{'EXISTS ' * found.exists}{self.inner_query(found.query)}"
            case tree.Subscript():
                write = self.expression if isinstance(found.operand, tree.Subscript) else self._atom
                return f"{write(found.operand)}[{self._subscript(found)}]"
            case tree.Field():
                name = "*" if found.name == "*" else quoted(found.name)
                return f"({self.expression(found.operand)}).{name}"
            case tree.Default():
                return "DEFAULT"
            case tree.Case():
                return self._case(found)
            case _:
                return f"({self._operation(found)})"

    def _operation(self, found: tree.Expression) -> str:
        """What has to be in brackets."""
        match found:
            case tree.Operation():
                left = "" if found.left is None else f"{self.expression(found.left)} "
                return f"{left}{found.operator} {self.expression(found.right)}"
            case tree.Logic(operator="not"):
                return f"NOT {self.expression(found.operands[0])}"
            case tree.Logic():
                return f" {found.operator.upper()} ".join(map(self.expression, found.operands))
            case tree.Test():
                return f"{self.expression(found.operand)} IS {'NOT ' * found.negated}{found.what.upper()}"
            case tree.Distinct():
                right = self.expression(found.right)
                return f"{self.expression(found.left)} IS {'NOT ' * found.negated}DISTINCT FROM {right}"
            case tree.Between():
                word = f"{'NOT ' * found.negated}BETWEEN {'SYMMETRIC ' * found.symmetric}"
                low, high = self.expression(found.low), self.expression(found.high)
                return f"{self.expression(found.operand)} {word}{low} AND {high}"
            case tree.Within():
                among = found.among
                text = self.inner_query(among) if isinstance(among, tree.Query) else f"({self.listed(among)})"
                return f"{self.expression(found.operand)} {'NOT ' * found.negated}IN {text}"
            case tree.Quantified():
                value = found.right
                text = self.inner_query(value) if isinstance(value, tree.Query) else f"({self.expression(value)})"
                return f"{self.expression(found.left)} {found.operator} {'ALL' if found.all else 'ANY'} {text}"
            case tree.Collate():
                return f"{self.expression(found.operand)} COLLATE {qualified(found.name)}"
        raise AssertionError(f"{type(found).__name__} is no expression")

    def _atom(self, operand: tree.Expression) -> str:
        """What `::` and `[` bind to."""
        text = self.expression(operand)
        is_string = isinstance(operand, tree.Literal) and operand.kind == "string"
        is_in_brackets = text.startswith("(") and not isinstance(operand, tree.Field | tree.Cast | tree.Subscript)
        return text if is_string or is_in_brackets else f"({text})"

    def _subscript(self, found: tree.Subscript) -> str:
        lower = "" if found.lower is None else self.expression(found.lower)
        if not found.is_slice:
            return lower
        return f"{lower}:{'' if found.upper is None else self.expression(found.upper)}"

    def _case(self, found: tree.Case) -> str:
        subject = "" if found.subject is None else f" {self.expression(found.subject)}"
        branches = "".join(
            f" WHEN {self.expression(condition)} THEN {self.expression(value)}" for condition, value in found.branches
        )
        default = "" if found.default is None else f" ELSE {self.expression(found.default)}"
        return f"CASE{subject}{branches}{default} END"

    # --- calls ------------------------------------------------------------------------------------------------

    def call(self, found: tree.Call) -> str:
        if (spelled := self._spelled(found)) is not None:
            return spelled
        arguments = [self.expression(argument) for argument in found.arguments]
        for place, name in enumerate(found.names, len(arguments) - len(found.names)):
            arguments[place] = f"{quoted(name)} => {arguments[place]}"
        if found.variadic:
            arguments[-1] = f"VARIADIC {arguments[-1]}"
        inside = "*" if found.star else "DISTINCT " * found.distinct + ", ".join(arguments)
        if found.order and not found.within_group:
            inside = f"{inside} {self.order(found.order)}"
        is_keyword = len(found.name) == 1 and found.name[0] in LIKE_CALLS
        text = f"{found.name[0].upper() if is_keyword else qualified(found.name)}({inside})"
        if found.within_group:
            text += f" WITHIN GROUP ({self.order(found.order)})"
        if found.filter is not None:
            text += f" FILTER (WHERE {self.expression(found.filter)})"
        if isinstance(found.over, tree.Window):
            text += f" OVER {self.window(found.over)}"
        elif found.over is not None:
            text += f" OVER {quoted(found.over)}"
        return text

    def _spelled(self, found: tree.Call) -> str | None:
        """What SQL has words for; None: it is called as others are."""
        if found.name[0] != "pg_catalog" or found.names:
            return None
        given = found.arguments
        match found.name[1], len(given):
            case name, _ if name.startswith("sql "):
                precision = f"({given[0].text})" if given and isinstance(given[0], tree.Literal) else ""
                return name.removeprefix("sql ").upper() + precision
            case "timezone", 2:
                return f"({self.expression(given[1])} AT TIME ZONE {self.expression(given[0])})"
            case "extract", 2 if isinstance(given[0], tree.Literal) and given[0].kind == "string":
                return f"EXTRACT({quoted(given[0].text)} FROM {self.expression(given[1])})"
        return None

    def order(self, keys: Iterable[tree.SortKey]) -> str:
        return f"ORDER BY {', '.join(map(self.sort_key, keys))}"

    def sort_key(self, key: tree.SortKey) -> str:
        nulls = {None: "", True: " NULLS FIRST", False: " NULLS LAST"}[key.nulls_first]
        return f"{self.expression(key.expression)}{' DESC' * key.descending}{nulls}"

    def window(self, found: tree.Window) -> str:
        parts = [quoted(found.base)] if found.base else []
        if found.partition:
            parts.append(f"PARTITION BY {self.listed(found.partition)}")
        if found.order:
            parts.append(self.order(found.order))
        if found.frame is not None:
            frame = found.frame
            start, end = self._frame_end(frame.start), self._frame_end(frame.end)
            parts.append(f"{frame.unit.upper()} " + (f"BETWEEN {start} AND {end}" if frame.between else start))
            if frame.exclude:
                parts.append(f"EXCLUDE {frame.exclude.upper()}")
        return f"({' '.join(parts)})"

    def _frame_end(self, end: tree.FrameEnd) -> str:
        offset = "" if end.offset is None else f"{self.expression(end.offset)} "
        return offset + end.kind.upper()

    # --- types ------------------------------------------------------------------------------------------------

    def type_name(self, found: tree.TypeName) -> str:
        plain = (each.text if isinstance(each, tree.Literal) else self.expression(each) for each in found.modifiers)
        modifiers = f"({', '.join(plain)})" if found.modifiers else ""
        words = found.name[0]
        if found.fields:
            name = f"interval {found.fields}{modifiers if found.fields.endswith('second') else ''}"
        elif len(found.name) == 1 and words in TYPE_WORDS:
            first, _, rest = words.partition(" with ")
            name = f"{first}{modifiers}{' with ' + rest if rest else ''}"
        elif len(found.name) == 1 and words in ("time", "timestamp"):
            name = f"{words}{modifiers} without time zone"
        else:
            name = ".".join(map(_type_part, found.name)) + modifiers
        return name + "[]" * found.dimensions


def _type_part(name: str) -> str:
    if name in ("character", "bit", "interval", "time", "timestamp"):
        return name
    is_known = name in NOT_OF_FUNCTIONS and name not in TYPES_TO_QUOTE
    return name if is_known else quoted(name)


def _literal(found: tree.Literal) -> str:
    match found.kind:
        case "string":
            return string(found.text)
        case "bits":
            return f"{found.text[0]}'{found.text[1:]}'"
        case "null":
            return "NULL"
    return f"({found.text})" if found.text.startswith("-") else found.text
