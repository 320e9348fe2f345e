"""Resolve polymorphic types such as `anyelement` and `anyarray` for one call.

Arguments of the `anyelement` family must match exactly, so int4[] and int8 are incompatible. Arguments of the
`anycompatible` family are cast to a common type, so `array_append` accepts that pair.

Source: PostgreSQL 15, section 38.2.5; `check_generic_type_consistency` and `enforce_generic_type_consistency`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.resolution.casts import find_cast, select_common_type
from query.resolution.types import all_types, array_of, type_of
from query.types import TEXT, UNKNOWN

ROLES = {
    2283: "element",  # anyelement
    2776: "nonarray",
    3500: "enum",
    2277: "array",
    3831: "range",
    4537: "multirange",
}
COMPATIBLE_ROLES = {
    5077: "element",  # anycompatible
    5079: "nonarray",
    5078: "array",
    5080: "range",
    4538: "multirange",
}
POLYMORPHIC = ROLES.keys() | COMPATIBLE_ROLES.keys()


@dataclass(frozen=True, slots=True)
class Binding:
    """The concrete type oids that one family of polymorphic types has in a call; 0 means undetermined."""

    element: int = 0
    array: int = 0
    range: int = 0
    multirange: int = 0

    def stands_for(self, pseudo: int, role: str) -> int:
        """The type that takes the place of this one.

        Raises:
            SqlError: 42804 or 42704, what is known doesn't lead to one.
        """
        if not self.element:
            raise SqlError("42804", "could not determine polymorphic type because input has type unknown")
        if role == "array":
            return self.array or array_of(self.element)
        if role == "range" and self.range:
            return self.range
        if role == "multirange" and (self.multirange or self.range):
            return self.multirange or _multirange_of(self.range)
        if role in ("range", "multirange"):
            name = type_of(pseudo).name
            raise SqlError("42804", f"could not determine polymorphic type {name} because input has type unknown")
        return self.element


def _multirange_of(range_: int) -> int:
    return next(type_.oid for type_ in all_types().by_oid.values() if type_.kind == "m" and type_.subtype == range_)


Told = list[tuple[str, int]]
"""The known types of a family's arguments, with their roles."""


def _told(actual: Sequence[int], declared: Sequence[int], roles: dict[int, str]) -> Told:
    pairs = zip(declared, actual, strict=True)
    return [(roles[pseudo], type_) for pseudo, type_ in pairs if pseudo in roles and type_ != UNKNOWN]


def _one(types: Iterable[int]) -> int | None:
    """The type that all of these are; 0: there are none; None: they differ."""
    different = set(types)
    return None if len(different) > 1 else different.pop() if different else 0


def _ranges(told: Told) -> tuple[int, int] | None:
    """Range and multirange, of which the one tells the other; None: they don't agree."""
    range_ = _one(type_ for role, type_ in told if role == "range")
    multirange = _one(type_ for role, type_ in told if role == "multirange")
    if range_ is None or multirange is None:
        return None
    if range_ and type_of(range_).kind != "r":
        return None
    if multirange:
        type_ = type_of(multirange)
        if type_.kind != "m" or range_ not in (0, type_.subtype):
            return None
        range_ = type_.subtype
    return range_, multirange


def _bind_alike(told: Told) -> Binding | None:
    """The first family; None: the arguments don't agree."""
    ranges = _ranges(told)
    array = _one(type_ for role, type_ in told if role == "array")
    if ranges is None or array is None or (array and not type_of(array).element):
        return None
    elements = {type_ for role, type_ in told if role in ("element", "nonarray", "enum")}
    if array:
        elements.add(type_of(array).element)
    if ranges[0]:
        elements.add(type_of(ranges[0]).subtype)
    element = _one(elements)
    return None if element is None else Binding(element, array, *ranges)


def _bind_compatible(told: Told) -> Binding | None:
    """The second family; None: the arguments have no type in common."""
    ranges = _ranges(told)
    if ranges is None:
        return None
    elements = [type_of(type_).element if role == "array" else type_ for role, type_ in told if "range" not in role]
    if ranges[0]:
        elements.append(type_of(ranges[0]).subtype)
    if 0 in elements:
        return None  # what should be an array is none
    if not elements:
        return Binding(TEXT)  # strings of unknown type alone
    common = select_common_type(elements)
    if isinstance(common, tuple) or not all(find_cast(type_, common) for type_ in elements):
        return None
    if ranges[0] and type_of(ranges[0]).subtype != common:
        return None
    return Binding(common, 0, *ranges)


def _fits(binding: Binding, declared: Sequence[int], roles: dict[int, str]) -> bool:
    """Whether an element is what `anynonarray` and `anyenum` want."""
    wanted = {roles.get(pseudo) for pseudo in declared}
    if "enum" in wanted:
        return binding.element != 0 and type_of(binding.element).kind == "e"
    return not ("nonarray" in wanted and binding.element and type_of(binding.element).element)


def bind(actual: Sequence[int], declared: Sequence[int]) -> tuple[Binding, Binding] | None:
    """What both families stand for in a call; None: the arguments are not such as the function wants."""
    alike = _bind_alike(_told(actual, declared, ROLES))
    if alike is None or not _fits(alike, declared, ROLES):
        return None
    compatible = _bind_compatible(_told(actual, declared, COMPATIBLE_ROLES))
    if compatible is None or not _fits(compatible, declared, COMPATIBLE_ROLES):
        return None
    return alike, compatible


def resolve(
    actual: Sequence[int], declared: Sequence[int], results: Sequence[int]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """The types that the arguments are cast to, and those of what comes out, with nothing polymorphic left among them.

    Raises:
        SqlError: 42804 or 42704, the arguments are all of unknown type, or such as `bind` refuses.
    """
    if POLYMORPHIC.isdisjoint(declared):
        return tuple(declared), tuple(results)
    bound = bind(actual, declared)
    if bound is None:
        raise SqlError("42804", "arguments of polymorphic types are not all alike")
    alike, compatible = bound

    def replaced(pseudo: int) -> int:
        if pseudo in ROLES:
            return alike.stands_for(pseudo, ROLES[pseudo])
        if pseudo in COMPATIBLE_ROLES:
            return compatible.stands_for(pseudo, COMPATIBLE_ROLES[pseudo])
        return pseudo

    return tuple(map(replaced, declared)), tuple(map(replaced, results))
