"""Resolve an operator and its operand types to the function that implements it.

Source: PostgreSQL 15, section 10.2; `pg_operator`.
"""

from __future__ import annotations

from functools import lru_cache

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.extensions import signatures
from query.resolution.candidates import Refusal, choose
from query.resolution.polymorphism import resolve
from query.resolution.tables import table
from query.resolution.types import declared_types, format_type
from query.types import CITEXT, UNKNOWN


@dataclass(frozen=True, slots=True)
class Operator:
    """A `pg_operator` entry resolved for one pair of operand types."""

    name: str
    left: int | None  # what the operand is cast to; None: the operator stands before its only one
    right: int
    result: int
    function: str  # as `query.functions.library` names it
    commutator: str  # "<" of ">": it says the same with the operands exchanged; "": there is none
    negator: str  # "<=" of ">": it says the contrary; "": there is none
    oid: int


@dataclass(frozen=True, slots=True)
class OperatorCandidate:
    """A row of `pg_operator`, as a candidate for overload resolution."""

    takes: tuple[int, ...]
    fields: list[str]


HINTS = {
    Refusal.AMBIGUOUS: "Could not choose a best candidate operator. You might need to add explicit type casts.",
    Refusal.MISSING: "No operator matches the given name and argument types. "
    "You might need to add explicit type casts.",
}
HINT_FOR_ONE = "No operator matches the given name and argument type. You might need to add an explicit type cast."


def find_operator(name: str, left: int | None, right: int, extension: str = "") -> Operator:
    """The operator that is meant between operands of these types.

    Args:
        left: None for one that stands before its only operand, such as `- x`.
        extension: Its operators are candidates too. Those of `citext` are whenever an operand has that type.

    Raises:
        SqlError: 42883, there is none; 42725, there are several and none is better.
    """
    found = _resolved(name, left, right, extension)
    if isinstance(found, Operator):
        return found
    operands = f"{name} {format_type(right)}" if left is None else f"{format_type(left)} {name} {format_type(right)}"
    if found is Refusal.AMBIGUOUS:
        raise SqlError("42725", f"operator is not unique: {operands}", hint=HINTS[found])
    hint = HINT_FOR_ONE if left is None else HINTS[found]
    raise SqlError("42883", f"operator does not exist: {operands}", hint=hint)


@lru_cache(maxsize=512)
def _resolved(name: str, left: int | None, right: int, extension: str) -> Operator | Refusal:
    names = declared_types()
    given = (right,) if left is None else (left, right)
    candidates = []
    extensions = (extension, "citext") if CITEXT in given else (extension,)
    added = (fields for each, fields in signatures.operators().get(name, ()) if each in extensions)
    for fields in (*table("operators").lines(name), *added):
        if (fields[1] == "") == (left is None):
            takes = tuple(names[type_].oid for type_ in fields[1:3] if type_)
            candidates.append(OperatorCandidate(takes, fields))
    known = [type_ for type_ in given if type_ != UNKNOWN]
    # An unknown operand is first taken for what the other one is: `date = '2020-01-01'`.
    alike = (*known, *known) if len(known) < len(given) else given
    exact = next((candidate for candidate in candidates if candidate.takes == alike), None)
    chosen = exact or choose(given, candidates)
    if isinstance(chosen, Refusal):
        return chosen
    _, _, _, result, function, commutator, negator, oid = chosen.fields
    operands, (type_,) = resolve(given, chosen.takes, [names[result].oid])
    first = None if left is None else operands[0]
    return Operator(name, first, operands[-1], type_, function, commutator, negator, int(oid))
