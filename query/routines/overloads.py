"""Chooses among user-defined functions, and between them and the built-in functions of the same name.

Source: PostgreSQL 15, sections 10.3 and 4.3.
"""

from __future__ import annotations

from collections.abc import Sequence

from mesh.dataclass import dataclass
from query.catalog.definitions import Function
from query.errors import SqlError
from query.resolution.candidates import Refusal, choose
from query.resolution.functions import HINTS, builtin_signatures
from query.resolution.polymorphism import POLYMORPHIC
from query.resolution.types import all_types, format_type, type_of
from query.routines.signatures import value_type


@dataclass(frozen=True, slots=True)
class Match:
    """A candidate in function overload resolution, with the call's arguments mapped to its parameters."""

    function: Function | None  # None: a built-in one
    takes: tuple[int, ...]  # for the given arguments, in the call's order
    sources: tuple[int | str, ...] = ()  # for each parameter: the place of its argument, or its default
    types: tuple[int, ...] = ()  # for each of the sources
    packed: int = 0  # so many of the last sources form the VARIADIC array
    is_ambiguous: bool = False


def choose_overload(
    name: Sequence[str],
    functions: Sequence[Function],
    given: Sequence[int],
    names: tuple[str, ...],
    *,
    variadic: bool,
    extensions: tuple[str, ...],
    builtins_first: bool,
) -> Match | None:
    """Return the function that a call means, or None if it means a built-in one.

    Args:
        functions: The candidates, in the order of the search path.
        names: Those of the last arguments.

    Raises:
        SqlError: 42883 if none fits, 42725 if several fit equally well.
    """
    matches: dict[tuple[int, ...], Match] = {}
    for function in functions:
        if (match := _match(function, len(given), names, variadic)) is not None:
            matches[match.takes] = _better(matches.get(match.takes), match)
    for takes in builtin_signatures(
        name[-1], len(given), names, variadic=variadic, extensions=extensions, built_in=len(name) == 1
    ):
        if builtins_first or takes not in matches:
            matches[takes] = Match(None, takes)
    chosen = matches.get(tuple(given)) or choose(given, matches.values())
    if isinstance(chosen, Match) and not chosen.is_ambiguous:
        return chosen if chosen.function is not None else None
    refusal = chosen if isinstance(chosen, Refusal) else Refusal.AMBIGUOUS
    if refusal is Refusal.MISSING and len(name) == 1:
        return None  # it may still be a cast written as a call
    raise no_function(name, given, names, refusal)


def no_function(name: Sequence[str], given: Sequence[int], names: Sequence[str], refusal: Refusal) -> SqlError:
    """Return the error for a call that matches no function, or several."""
    labels = [""] * (len(given) - len(names)) + [f"{each} => " for each in names]
    arguments = ", ".join(label + format_type(type_) for label, type_ in zip(labels, given, strict=True))
    problem = "is not unique" if refusal is Refusal.AMBIGUOUS else "does not exist"
    return SqlError(refusal.value, f"function {'.'.join(name)}({arguments}) {problem}", hint=HINTS[refusal])


def _better(first: Match | None, second: Match) -> Match:
    """Choose between two that take the same types: an earlier schema wins, then the one without VARIADIC."""
    if first is None:
        return second
    assert first.function is not None and second.function is not None, "built-in functions are added later"
    if first.function.schema != second.function.schema:
        return first
    if bool(first.packed) != bool(second.packed):
        return second if first.packed else first
    return Match(first.function, first.takes, is_ambiguous=True)


def _match(function: Function, count: int, names: tuple[str, ...], variadic: bool) -> Match | None:
    inputs = function.inputs
    types = [value_type(each.type) for each in inputs]
    if inputs and inputs[-1].mode == "v" and not variadic and count >= len(inputs):
        if names:
            return None
        packed = count - len(inputs) + 1
        types[-1:] = [_element(types[-1])] * packed
        return Match(function, tuple(types), tuple(range(count)), tuple(types), packed)
    first = count - len(names)
    known = [each.name for each in inputs]
    if count > len(inputs) or not set(names) <= set(known[first:]):
        return None
    places = [*range(first), *(known.index(each, first) for each in names)]
    sources = [places.index(place) if place in places else each.default for place, each in enumerate(inputs)]
    if "" in sources:
        return None
    return Match(function, tuple(types[place] for place in places), tuple(sources), tuple(types))


def _element(array: int) -> int:
    if array in POLYMORPHIC:
        return all_types().by_name["anyelement" if type_of(array).name == "anyarray" else "anycompatible"].oid
    return type_of(array).element
