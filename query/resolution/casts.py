"""Look up casts between types, and select the common type of several values.

Source: PostgreSQL 15, sections 10.4 and 10.5; `pg_cast`; `parse_coerce.c` for casts that `pg_cast` does not list.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, IntEnum
from functools import lru_cache

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.resolution.tables import table
from query.resolution.types import ANY, declared_types, format_type, type_of
from query.types import BPCHAR, INT2, INT4, OID, TEXT, UNKNOWN


class Context(IntEnum):
    """The coercion context: implicit, assignment or explicit. Each also allows the casts of the earlier ones."""

    IMPLICIT = 0  # an operand or an argument
    ASSIGNMENT = 1  # what is written into a column
    EXPLICIT = 2  # CAST (… AS …)


class Method(Enum):
    RELABEL = "relabel"  # the stored form stays as it is
    FUNCTION = "function"
    TEXT = "text"  # the value is written as text, and that is read as the other type
    ELEMENTS = "elements"  # of an array, one by one


@dataclass(frozen=True, slots=True)
class Cast:
    """The method, and the function if any, that converts a value to another type."""

    method: Method
    function: str = ""  # as `query.functions.library` names it
    arguments: int = 1  # of the function: the type modifier (-1: none) is the second, whether it is explicit the third
    element: Cast | None = None  # for the elements of an array


CONTEXTS = {"i": Context.IMPLICIT, "a": Context.ASSIGNMENT, "e": Context.EXPLICIT}
RELABEL = Cast(Method.RELABEL)
BY_TEXT = Cast(Method.TEXT)

VECTORS = frozenset({22, 30})
"""int2vector and oidvector: arrays that nothing is cast to element by element."""

TO_CHAR = Cast(Method.FUNCTION, "text_bpchar")
TO_OID = Cast(Method.FUNCTION, "int4_as_oid")
FROM_OID = Cast(Method.FUNCTION, "oid_as_int4")
RELABELLED = (TO_CHAR, TO_OID, FROM_OID)
"""What PostgreSQL does without a function; here the stored form is another one."""


OF_CITEXT = (
    *(["citext", other, "i", "b", "", "0", ""] for other in ("text", "varchar")),
    *([other, "citext", "a", "b", "", "0", ""] for other in ("text", "varchar")),
    ["citext", "bpchar", "a", "b", "", "0", ""],
    ["bpchar", "citext", "a", "f", "rtrim1", "1", ""],
    ["bool", "citext", "a", "f", "booltext", "1", ""],
    ["inet", "citext", "a", "f", "network_show", "1", ""],
)
"""The casts that the extension adds, as lines of `casts.tsv`."""


def _by_line(source: int, target: int, method: str, function: str, arguments: str) -> Cast:
    """What a line of `pg_cast` means for values in their stored form.

    PostgreSQL relabels an int4 as an oid, and a text as a char(n), because their bytes are the same; what is stored
    here isn't: -1 would stay negative, and blanks at the end would count.
    """
    if method == "i":
        return BY_TEXT
    if method == "f" and (source, target) != (INT2, OID):
        return Cast(Method.FUNCTION, function, arguments=max(1, int(arguments)))
    if target == BPCHAR:
        return TO_CHAR
    if source in (INT2, INT4):
        return TO_OID
    return FROM_OID if target == INT4 else RELABEL


@lru_cache
def _declared() -> dict[tuple[int, int], tuple[Context, Cast]]:
    """The casts of `pg_cast`; resolving an operator asks for a hundred."""
    names = {name: type_.oid for name, type_ in declared_types().items()}
    found = {}
    for source, target, context, method, function, arguments, _ in (*table("casts").all(), *OF_CITEXT):
        ends = names[source], names[target]
        found[ends] = CONTEXTS[context], _by_line(*ends, method, function, arguments)
    return found


def find_cast(source: int, target: int, context: Context = Context.IMPLICIT) -> Cast | None:
    """How a value of the one type becomes one of the other; None: it doesn't in this context.

    A string of unknown type is read as whatever is wanted.
    """
    if source == target or target == ANY:
        return RELABEL
    if source == UNKNOWN:
        return BY_TEXT
    known = _declared().get((source, target))
    if known:
        return known[1] if context >= known[0] else None
    from_, to = type_of(source), type_of(target)
    if from_.element and to.element and target not in VECTORS:
        element = find_cast(from_.element, to.element, context)
        if element:
            return RELABEL if element is RELABEL else Cast(Method.ELEMENTS, element=element)
    if context >= Context.ASSIGNMENT and to.category == "S":
        return BY_TEXT
    if context == Context.EXPLICIT and from_.category == "S":
        return BY_TEXT
    return None


def find_length_cast(type_: int) -> Cast | None:
    """What makes a value fit the modifier of its own type: cuts a varchar, rounds a numeric; None: nothing needs to."""
    element = type_of(type_).element
    if element:
        inner = find_length_cast(element)
        return inner and Cast(Method.ELEMENTS, element=inner)
    known = _declared().get((type_, type_))
    return known and known[1]


def cast_refusal(source: int, target: int) -> SqlError:
    """What CAST says where there is no cast."""
    return SqlError("42846", f"cannot cast type {format_type(source)} to {format_type(target)}")


def select_common_type(types: Sequence[int]) -> int | tuple[int, int]:
    """The type that most of these can become, the first having a say; or two among them that don't go together."""
    best = types[0]
    if best != UNKNOWN and all(type_ == best for type_ in types):
        return best
    for type_ in types[1:]:
        if type_ in (UNKNOWN, best):
            continue
        if best == UNKNOWN:
            best = type_
            continue
        old, new = type_of(best), type_of(type_)
        if old.category != new.category:
            return best, type_
        if not old.preferred and find_cast(best, type_) and not find_cast(type_, best):
            best = type_
    return TEXT if best == UNKNOWN else best


def common_type(types: Sequence[int], context: str) -> int:
    """The type of a column of UNION, of CASE, COALESCE, GREATEST, VALUES, ARRAY …: all values are cast to it.

    Args:
        context: How PostgreSQL calls the construct in its errors: "CASE", "UNION", "VALUES", "ARRAY", "IN" …

    Raises:
        SqlError: 42804, they have none in common; 42846, one of them doesn't become the type that the others have.
    """
    selected = select_common_type(types)
    if isinstance(selected, tuple):
        names = " and ".join(map(format_type, selected))
        raise SqlError("42804", f"{context} types {names} cannot be matched")
    for type_ in types:
        if not find_cast(type_, selected):
            names = f"{format_type(type_)} to {format_type(selected)}"
            raise SqlError("42846", f"{context} could not convert type {names}")
    return selected
