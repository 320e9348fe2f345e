"""Resolve a function call to an overload, and map its arguments to the function's parameters.

Source: PostgreSQL 15, section 10.3 and section 4.3 (named arguments); `func_get_detail` and `FuncnameGetCandidates`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.extensions import signatures
from query.resolution.candidates import Refusal, choose
from query.resolution.casts import RELABELLED, Context, Method, find_cast
from query.resolution.polymorphism import resolve
from query.resolution.tables import table
from query.resolution.types import ANY, all_types, declared_types, format_type, type_of
from query.types import RECORD, UNKNOWN


@dataclass(frozen=True, slots=True)
class Function:
    """The function overload (`pg_proc` entry) chosen for one call, and how the call's arguments map to it.

    For each declared parameter, in order, `parameters` has the position of the call's argument or the text of a
    default, and `arguments` has the type to cast that value to.
    """

    name: str
    kind: str  # f function, a aggregate, o ordered-set and h hypothetical-set aggregate, w window, p procedure, c cast
    parameters: tuple[int | str, ...]
    arguments: tuple[int, ...]
    result: int
    function: str = ""  # as `query.functions.library` names it
    packed: int = 0  # so many of the last ones become one array: VARIADIC
    spread: bool = False  # the last one is an array that stands for the rest: `concat(VARIADIC array)`
    strict: bool = True
    returns_set: bool = False
    volatility: str = "i"  # i immutable, s stable, v volatile
    columns: tuple[tuple[str, int], ...] = ()  # names and types of a record's
    direct: int = 0  # of an ordered-set aggregate: how many stand before WITHIN GROUP
    oid: int = 0


@dataclass(frozen=True, slots=True)
class Call:
    """A candidate overload, with the call's arguments mapped to its parameters."""

    takes: tuple[int, ...]  # for the arguments that are given, in the call's order
    parameters: tuple[int | str, ...]
    types: tuple[int, ...]  # of all parameters
    expanded: int  # so many of the last ones stand for a VARIADIC parameter
    fields: list[str]

    @property
    def kind(self) -> str:
        return self.fields[2]

    @property
    def function(self) -> str:
        return self.fields[6]


HINTS = {
    Refusal.AMBIGUOUS: "Could not choose a best candidate function. You might need to add explicit type casts.",
    Refusal.MISSING: "No function matches the given name and argument types. "
    "You might need to add explicit type casts.",
}


def find_function(
    name: str,
    arguments: Sequence[int],
    *,
    names: Sequence[str] = (),
    variadic: bool = False,
    literal: bool = True,
    extensions: tuple[str, ...] = (),
    built_in: bool = True,
) -> Function:
    """The function that is meant by a call with arguments of these types.

    A call such as `text(x)` or `date('2020-01-01')` may be a cast written like a call: its `kind` is "c" then.

    Args:
        names: Of the last arguments, in a call such as `make_interval(days => 10)`.
        variadic: The last argument is an array with the rest: `concat(VARIADIC array)`.
        literal: An argument of unknown type is a string in the statement, not a parameter: `date($1)` is no cast.
        extensions: Their functions are candidates too.
        built_in: Whether PostgreSQL's own functions are candidates.

    Raises:
        SqlError: 42883, there is none; 42725, there are several and none is better; 42804, no array after VARIADIC.
    """
    found = _resolved(name, tuple(arguments), tuple(names), variadic, literal, extensions, built_in)
    if isinstance(found, Function):
        return found
    told = [format_type(type_) for type_ in arguments]
    for place, given in enumerate(names, len(arguments) - len(names)):
        told[place] = f"{given} => {told[place]}"
    problem = "is not unique" if found is Refusal.AMBIGUOUS else "does not exist"
    raise SqlError(found.value, f"function {name}({', '.join(told)}) {problem}", hint=HINTS[found])


def overloads(name: str, count: int, names: tuple[str, ...], *, variadic: bool) -> list[Call]:
    """List PostgreSQL's own functions of this name that take so many arguments, with these names."""
    return list(filter(None, (_as_called(fields, count, names, variadic) for fields in table("functions").lines(name))))


def builtin_signatures(
    name: str, count: int, names: tuple[str, ...], *, variadic: bool, extensions: tuple[str, ...], built_in: bool
) -> list[tuple[int, ...]]:
    """List the argument types with which the functions of this name, extensions' included, would take such a call."""
    added = [fields for each, fields in signatures.functions().get(name, ()) if each in extensions]
    lines = (*(table("functions").lines(name) if built_in else ()), *added)
    calls = (_as_called(fields, count, names, variadic) for fields in lines)
    return [call.takes for call in calls if call]


@lru_cache(maxsize=512)
def _resolved(
    name: str,
    given: tuple[int, ...],
    names: tuple[str, ...],
    variadic: bool,
    literal: bool,
    extensions: tuple[str, ...],
    built_in: bool,
) -> Function | Refusal:
    calls: dict[tuple[int, ...], Call] = {}
    added = (
        [fields for each, fields in signatures.functions().get(name, ()) if each in extensions] if extensions else []
    )
    for fields in (*(table("functions").lines(name) if built_in else ()), *added):
        call = _as_called(fields, len(given), names, variadic)
        # Of two that take the same, the one without VARIADIC is meant.
        if call and (call.takes not in calls or calls[call.takes].expanded):
            calls[call.takes] = call
    if given in calls:
        return _complete(calls[given], given, variadic)
    cast = None if names or variadic else _as_cast(name, given, literal)
    if cast:
        return cast
    chosen = choose(given, calls.values())
    return chosen if isinstance(chosen, Refusal) else _complete(chosen, given, variadic)


def _as_called(fields: list[str], count: int, names: tuple[str, ...], variadic: bool) -> Call | None:
    """A function, as it would take so many arguments; None: it takes more, or fewer, or none of these names."""
    by_name = declared_types()
    declared = fields[3].removesuffix("*").split(",") if fields[3] else []
    types = [by_name[name].oid for name in declared]
    defaults = fields[8].split(";") if fields[8] else []
    expands = fields[3].endswith("*") and not variadic
    if names:
        return None if expands else _named(fields, types, defaults, count, names)
    if expands and count >= len(types):
        expanded = count - len(types) + 1
        last = type_of(types.pop())
        types += [last.element or last.oid] * expanded
        return Call(tuple(types), tuple(range(count)), tuple(types), expanded, fields)
    missing = len(types) - count
    if not 0 <= missing <= len(defaults):
        return None
    parameters = (*range(count), *defaults[len(defaults) - missing :])
    return Call(tuple(types[:count]), parameters, tuple(types), 0, fields)


def _named(fields: list[str], types: list[int], defaults: list[str], count: int, names: tuple[str, ...]) -> Call | None:
    """The same for a call whose last arguments have names."""
    known = fields[7].split(",")
    first = count - len(names)
    rest = known[first:]
    if first > len(types) or len(known) != len(types) or not set(names) <= set(rest):
        return None
    sources: list[int | str | None] = [*range(first), *[None] * (len(types) - first)]
    for place, default in enumerate(defaults, len(types) - len(defaults)):
        if place >= first:
            sources[place] = default
    for place, name in enumerate(names, first):
        sources[known.index(name, first)] = place
    parameters = tuple(source for source in sources if source is not None)
    if len(parameters) < len(types):
        return None
    takes = [types[place] for place in range(first)] + [types[known.index(name, first)] for name in names]
    return Call(tuple(takes), parameters, tuple(types), 0, fields)


def _as_cast(name: str, given: tuple[int, ...], literal: bool) -> Function | None:
    """The call as a cast to the type of its name, unless that would call a function: it has the type's name then."""
    target = all_types().by_name.get(name)
    if target is None or len(given) != 1:
        return None
    if given[0] == UNKNOWN and not literal:
        return Function(name, "c", (0,), given, target.oid) if target.category == "S" else None
    if given[0] != UNKNOWN:
        cast = find_cast(given[0], target.oid, Context.EXPLICIT)
        if cast is None or (cast.method in (Method.FUNCTION, Method.ELEMENTS) and cast not in RELABELLED):
            return None
        if given[0] == RECORD and target.category == "S":
            return None
    return Function(name, "c", (0,), given, target.oid)


def _complete(call: Call, given: tuple[int, ...], variadic: bool) -> Function:
    """The function that is called, with all that depends on the arguments."""
    name, oid, kind, _, result, flags, function, _, _, written, direct = call.fields
    by_name = declared_types()
    pairs = zip(call.parameters, call.types, strict=True)
    actual = [given[source] if isinstance(source, int) else type_ for source, type_ in pairs]
    columns = [column.rsplit(" ", 1) for column in written.split(",") if column]
    results = [by_name[result].oid, *(by_name[type_].oid for _, type_ in columns)]
    types, (returned, *column_types) = resolve(actual, call.types, results)
    arguments = tuple(has if type_ == ANY else type_ for has, type_ in zip(actual, types, strict=True))
    spread = variadic and call.types[-1:] == (ANY,)
    if spread and not type_of(arguments[-1]).element:
        raise SqlError("42804", "VARIADIC argument must be an array")
    return Function(
        name,
        kind,
        call.parameters,
        arguments,
        returned,
        function,
        packed=0 if call.types[-1:] == (ANY,) else call.expanded,
        spread=spread,
        strict="s" in flags[1:],
        returns_set="r" in flags[1:],
        volatility=flags[0],
        columns=tuple((name, type_) for (name, _), type_ in zip(columns, column_types, strict=True)),
        direct=int(direct or 0),
        oid=int(oid),
    )
