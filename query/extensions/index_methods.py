"""GIN, GiST and BRIN: their operator classes and storage parameters, checked as PostgreSQL checks them.

Source: PostgreSQL 15, `indexcmds.c` (ResolveOpClass, GetDefaultOpClass) and `reloptions.c`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache

from mesh.dataclass import dataclass
from query import types
from query.errors import POSTGRES_HINT, SqlError
from query.resolution.system_rows import system_relation, system_rows
from query.resolution.types import format_type, type_of

METHODS = {"gist": 783, "gin": 2742, "brin": 3580}
"""Their numbers in `pg_am`."""

FIRST_CLASS = 15800
"""The number of the first operator class of an extension; the range is unused in PostgreSQL 15."""

ANYENUM = 3500

Limits = Mapping[str, range | tuple[str, ...]]

SWITCH = ("on", "off", "true", "false", "yes", "no", "1", "0", "t", "f", "y", "n")
PARAMETERS: dict[str, Limits] = {
    "gin": {"fastupdate": SWITCH, "gin_pending_list_limit": range(64, 2**31)},
    "gist": {"fillfactor": range(10, 101), "buffering": (*SWITCH[:2], "auto")},
    "brin": {"pages_per_range": range(1, 131073), "autosummarize": SWITCH},
}

BTREE_GIN = {
    "bool": types.BOOL, "bpchar": types.BPCHAR, "bytea": types.BYTEA, "char": types.CHAR, "cidr": types.CIDR,
    "date": types.DATE, "enum": ANYENUM, "float4": types.FLOAT4, "float8": types.FLOAT8, "inet": types.INET,
    "int2": types.INT2, "int4": types.INT4, "int8": types.INT8, "interval": types.INTERVAL, "name": types.NAME,
    "numeric": types.NUMERIC, "oid": types.OID, "text": types.TEXT, "time": types.TIME, "timestamp": types.TIMESTAMP,
    "timestamptz": types.TIMESTAMPTZ, "timetz": types.TIMETZ, "uuid": types.UUID, "varchar": types.VARCHAR,
}  # fmt: skip

READ_AS = {
    types.VARCHAR: (types.TEXT, types.BPCHAR),
    types.TEXT: (types.BPCHAR,),
    types.CITEXT: (types.TEXT, types.VARCHAR),
    types.CIDR: (types.INET,),
}
"""Other types whose operator classes accept a type. The first one supplies the default class."""


@dataclass(frozen=True, slots=True)
class OperatorClass:
    oid: int
    method: str
    name: str
    type: int
    is_default: bool
    extension: str = ""  # "": it is built in


@cache
def of_extensions() -> tuple[OperatorClass, ...]:
    """List the operator classes that extensions add."""
    rows = [(method, f"{method}_trgm_ops", types.TEXT, False, "pg_trgm") for method in ("gin", "gist")]
    rows += [("gin", f"{name}_ops", type_, True, "btree_gin") for name, type_ in BTREE_GIN.items()]
    return tuple(OperatorClass(number, *row) for number, row in enumerate(rows, FIRST_CLASS))


@cache
def classes_of(method: str) -> tuple[OperatorClass, ...]:
    """List a method's operator classes, with those of all extensions."""
    return (*_built_in(method), *(each for each in of_extensions() if each.method == method))


def _built_in(method: str) -> Iterator[OperatorClass]:
    relation = system_relation("pg_catalog", "pg_opclass")
    assert relation is not None, "it is a system table"
    for values in system_rows("pg_opclass"):
        row = dict(zip((column.name for column in relation.columns), values, strict=True))
        if row["opcmethod"] == METHODS[method]:
            oid, type_ = int(str(row["oid"])), int(str(row["opcintype"]))
            yield OperatorClass(oid, method, str(row["opcname"]), type_, bool(row["opcdefault"]))


def class_named(method: str, name: str) -> OperatorClass | None:
    """Find an operator class, whether or not its extension is installed."""
    return next((each for each in classes_of(method) if each.name == name), None)


def _generic(type_: int) -> int:
    info = type_of(type_)
    return types.ANYARRAY if info.element else ANYENUM if info.kind == "e" else type_


def default_class(method: str, type_: int) -> OperatorClass | None:
    """Find the class that a type gets if the statement names none, whether or not its extension is installed."""
    for wanted in (_generic(type_), *READ_AS.get(type_, ())[:1]):
        for each in classes_of(method):
            if each.is_default and each.type == wanted:
                return each
    return None


def check_accepts(found: OperatorClass, type_: int) -> None:
    """Raise 42804 unless the class can index values of this type."""
    if found.type not in (_generic(type_), *READ_AS.get(type_, ())):
        raise SqlError("42804", f'operator class "{found.name}" does not accept data type {format_type(type_)}')


def class_parameters(found: OperatorClass, given: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Check the parameters of an operator class, and return them as `name=value`."""
    limits: Limits = {}
    if found.name == "gist_trgm_ops":
        limits = {"siglen": range(1, 2025)}
    elif found.name.endswith("_minmax_multi_ops"):
        limits = {"values_per_range": range(8, 257)}
    elif given and found.name.endswith("_bloom_ops"):
        raise SqlError("0A000", f"parameters of the operator class {found.name} are not supported", hint=POSTGRES_HINT)
    elif given:
        raise SqlError("22023", f"operator class {found.name} has no options")
    return checked(limits, given)


def checked(limits: Limits, given: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Check parameters against their limits, and return them as `name=value`."""
    found: dict[str, str] = {}
    for name, written in given:
        allowed, value = limits.get(name), written or "true"
        if allowed is None:
            raise SqlError("22023", f'unrecognized parameter "{name}"')
        if name in found:
            raise SqlError("22023", f'parameter "{name}" specified more than once')
        if isinstance(allowed, range):
            if not (value.isascii() and value.removeprefix("-").isdigit() and len(value) < 12):
                raise SqlError("22023", f'invalid value for integer option "{name}": {value}')
            if int(value) not in allowed:
                detail = f'Valid values are between "{allowed[0]}" and "{allowed[-1]}".'
                raise SqlError("22023", f'value {value} out of bounds for option "{name}"', detail=detail)
        elif value.lower() not in allowed:
            kind = "boolean" if allowed is SWITCH else "enum"
            raise SqlError("22023", f'invalid value for {kind} option "{name}": {value}')
        found[name] = value
    return tuple(f"{name}={value}" for name, value in found.items())
