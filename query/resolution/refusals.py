"""Report an unsupported function by the name used in the statement instead of its internal name."""

from __future__ import annotations

from collections.abc import Container
from pathlib import Path

from query.errors import POSTGRES_HINT, Unsupported
from query.parse import tree
from query.parse.rewriting import nodes


class RefusedFunction(Unsupported):
    """The feature-not-supported error (0A000) for a function, or for the operator that it implements.

    Args:
        function: The function's name in `query.functions.library`.
        place: Where it cannot be used, such as " in FROM"; empty if it does not exist at all.
        written: The function names and operators in the statement, if they are known.
    """

    def __init__(self, function: str, place: str = "", written: Container[str] = ()) -> None:
        super().__init__("0A000", f"{_name(function, written)}{place} is not supported", hint=POSTGRES_HINT)
        self._function, self._place = function, place

    def as_written(self, statement: object) -> RefusedFunction:
        """Return the same refusal with the name that this statement uses."""
        calls = {node.name[-1] for node in nodes(statement) if isinstance(node, tree.Call)}
        operators = {node.operator for node in nodes(statement) if isinstance(node, tree.Operation)}
        casts = {"::" for node in nodes(statement) if isinstance(node, tree.Cast)}
        return RefusedFunction(self._function, self._place, calls | operators | casts)


def _name(function: str, written: Container[str]) -> str:
    """Choose among all that share an implementation. The statement may use none of them, because a view does."""
    kinds = {"f": "function", "w": "window function", "p": "procedure"}
    names = [(row[0], f"{kinds.get(row[2], 'aggregate')} {row[0]}") for row in _rows("functions", 6, function)]
    operators = [(row[0], f"operator {row[1]} {row[0]} {row[2]}") for row in _rows("operators", 4, function)]
    casts = [("::", f"cast from {row[0]} to {row[1]}") for row in _rows("casts", 4, function)]
    known = [*names, *operators, *casts] or [("", f"function {function.partition('(')[0]}")]
    return " ".join(next((text for name, text in known if name in written), known[0][1]).split())


def _rows(table: str, field: int, function: str) -> list[list[str]]:
    lines = Path(__file__).with_name(f"{table}.tsv").read_text().splitlines()
    return [row for line in lines if function in line and (row := line.split("\t"))[field] == function]
